"""The examples of the help pages: every command has some, and they do what they are there for."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from tests.ctl.in_process import run_with_environment
from tests.harness.processes import start_server
from vard_http.ctl import main

LINES = Path(main.__file__).with_name("examples.txt").read_text().splitlines()
# They wait for what does not come, or need members that are not there.
ONLY_READ = (
    *("watch", "exec-watch", "elect", "status --watch", "--context", "check", "import"),
    *("member add", "member update", "member remove"),
)


def pages(ctx: click.Context, command: click.Command, path: str) -> Iterator[tuple[str, str]]:
    """Each command's words and help page."""
    yield path, command.get_help(click.Context(command, ctx, info_name=path))
    if isinstance(command, click.Group):
        for name in command.list_commands(ctx):
            if below := command.get_command(ctx, name):
                yield from pages(ctx, below, f"{path} {name}")


def test_every_help_page_has_an_example() -> None:
    top = click.Context(main.vardctl)
    found = dict(pages(top, main.vardctl, "vardctl"))
    assert len(found) > 50
    without = {path for path, page in found.items() if "\n    vardctl " not in page}
    assert without == {"vardctl"}, "which says where they are"


def test_examples_can_be_typed_in_their_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with start_server("vard") as server:
        environ = {
            "PATH": "/usr/bin:/bin",
            "EDITOR": "true",
            "VARDCTL_ENDPOINTS": server.endpoint.client_url,
            "XDG_CONFIG_HOME": str(tmp_path),
        }
        failed = {}
        for line in LINES:
            _, *arguments = shlex.split(line, comments=True)
            text = " ".join(arguments)
            if text.startswith(ONLY_READ):
                continue
            ran = run_with_environment(arguments, environ, stdin=b"pw\n")
            if ran.status:
                failed[text] = ran
    assert failed == {}
