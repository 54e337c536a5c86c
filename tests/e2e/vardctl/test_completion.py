"""Tests of shell completion of vardctl's commands, flags and a real member's keys."""

import json
import os
import shlex
import shutil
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


KEYS = ("$(>ran)", "`>ran`", "a b", "a,b", "it's", 'say "x"', "a\\'; >ran #", "*", "a:b=c@d", "!!")
SETUP = {
    "bash": (["--norc"], "source <(vardctl completion bash)"),
    "zsh": (["-f"], "autoload compinit; compinit -u -D; source <(vardctl completion zsh)"),
    "fish": (["--no-config"], "vardctl completion fish | source"),
}

PROGRAM = f"""\
#!{sys.executable}
import json, sys
from vard_http._vardctl import completion, main
completion.COMPLETION_TIMEOUT_SECONDS = {TIMEOUT_SECONDS}
if sys.argv[1:2] == ["get"]:
    print(json.dumps(sys.argv[2:]), file=open("arguments", "a"))
else:
    sys.exit(main.main())
"""
"""Stands in for vardctl, and records the arguments of `get`."""


def type_into(shell: str, lines: list[str], member: Server, directory: Path) -> None:
    """Types the lines into an interactive shell, and waits until it has run them."""
    program = directory / "vardctl"
    program.write_text(PROGRAM)
    program.chmod(0o755)
    environment = {
        "PATH": f"{directory}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
        "HOME": str(directory),
        "TERM": "vt100",
        "VARDCTL_ENDPOINTS": member.endpoint.client_url,
    }
    flags, setup = SETUP[shell]
    subprocess.run(
        ["script", "--quiet", "--command", shlex.join([shell, *flags, "-i"]), "screen"],
        input="\n".join([setup, *lines, "exit\n"]).encode(),
        env=environment,
        cwd=directory,
        capture_output=True,
        timeout=TIMEOUT_SECONDS * len(lines),
        check=False,
    )


@pytest.mark.parametrize("shell", SETUP)
def test_tab_and_enter_give_the_key_as_one_argument(
    shell: str, member: Server, tmp_path: Path
) -> None:
    if not shutil.which(shell):
        pytest.skip(f"{shell} is not installed")
    typed = {f"/_keys/{number}/": f"/_keys/{number}/{key}" for number, key in enumerate(KEYS)}
    with Client(member.endpoint.client_url) as client:
        for key in typed.values():
            client.set(key, "value")
    typed |= dict.fromkeys(("'/_keys/2/", '"/_keys/2/a ', "/_keys/2/a\\ "), "/_keys/2/a b")
    typed |= {f"/_keys/8/{start}": "/_keys/8/a:b=c@d" for start in ("a:", "a:b=c@")}
    type_into(shell, [f"vardctl get {start}\t" for start in typed], member, tmp_path)
    assert not (tmp_path / "ran").exists()
    arguments = map(json.loads, (tmp_path / "arguments").read_text().splitlines())
    assert list(arguments) == [[key] for key in typed.values()]
