"""Tests of shell completion of vardctl's commands, flags and a real member's keys."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.shell_completion import BashComplete

from tests.harness.paths import ROOT
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._vardctl.main import vardctl
from vard_http.client import Client

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def member() -> Iterator[Server]:
    with start_server("vard") as server:
        with Client(server.endpoint.client_url) as client:
            for key in ("/dir/one", "/dir/two", "/done", "/other", "/wi th"):
                client.set(key, "value")
        yield server


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("setd", ["setdir"]),
        ("get --so", ["--sort"]),
        ("get ", ["/dir/", "/done", "/other", "/wi th"]),
        ("get /d", ["/dir/", "/done"]),
        ("get d", ["dir/", "done"]),
        ("get /di", ["/dir/one", "/dir/two"]),
        ("get /dir/t", ["/dir/two"]),
        ("set /done /d", []),
        ("tree /ot", ["/other"]),
        ("dump --hidden /dir/one --hidden /ot", ["/other"]),
        ("--username alice get /d", []),
        ("--endpoints http://127.0.0.1:1 get /d", []),
        ("role get r", []),
    ],
)
def test_commands_flags_and_keys_are_completed(
    member: Server, line: str, expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("VARDCTL_ENDPOINTS", member.endpoint.client_url)
    monkeypatch.setattr("vard_http._vardctl.completion.COMPLETION_TIMEOUT_SECONDS", TIMEOUT_SECONDS)
    *args, incomplete = line.split(" ")
    bash = BashComplete(vardctl, {}, "vardctl", "_VARDCTL_COMPLETE")
    assert [item.value for item in bash.get_completions(args, incomplete)] == expected


def test_bash_completion_script_works(member: Server, tmp_path: Path) -> None:
    program = tmp_path / "vardctl"
    program.write_text(f'#!/bin/sh\nexec {sys.executable} -m vard_http._vardctl "$@"\n')
    program.chmod(0o755)
    result = subprocess.run(
        [
            *("bash", "-c"),
            "source <(vardctl completion bash); COMP_WORDS=(vardctl get /di) COMP_CWORD=2;"
            ' _vardctl_completion vardctl; echo "${COMPREPLY[@]}"',
        ],
        env={
            "PATH": f"{tmp_path}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "VARDCTL_ENDPOINTS": member.endpoint.client_url,
        },
        capture_output=True,
        timeout=TIMEOUT_SECONDS,
        check=True,
    )
    assert (result.stdout, result.stderr) == (b"/dir/one /dir/two\n", b"")
