"""Checks that every help page has an example, and that the examples succeed."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import start_server
from vard_http._vardctl import main

pytestmark = pytest.mark.ci

EXAMPLES_FILE = Path(main.__file__).with_name("examples.txt")
EXAMPLES = [line for line in EXAMPLES_FILE.read_text().splitlines() if not line.startswith("#")]
# These commands would block, or need members or files that do not exist.
NOT_RUN = (
    *("watch", "exec-watch", "elect", "status --watch", "--context", "check", "import", "standby"),
    *("get --decode", "kubernetes"),
    *("member add", "member promote", "member update", "member remove"),
    *("lock --revoke", "lease show", "lease timetolive", "lease keep-alive", "lease revoke"),
)


def pages(ctx: click.Context, command: click.Command, path: str) -> Iterator[tuple[str, str]]:
    """Yields the full name and the help page of a command and all its subcommands."""
    yield path, command.get_help(click.Context(command, ctx, info_name=path))
    if isinstance(command, click.Group):
        for name in command.list_commands(ctx):
            if subcommand := command.get_command(ctx, name):
                yield from pages(ctx, subcommand, f"{path} {name}")


def test_every_help_page_has_an_example() -> None:
    top = click.Context(main.vardctl)
    all_pages = dict(pages(top, main.vardctl, "vardctl"))
    assert len(all_pages) > 50
    without = {path for path, page in all_pages.items() if "\n    vardctl " not in page}
    assert without == {"vardctl"}, "only the main page has no example"


def test_examples_succeed_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with start_server("vard") as server:
        environ = {
            "PATH": "/usr/bin:/bin",
            "EDITOR": "true",
            "VARDCTL_ENDPOINTS": server.endpoint.client_url,
            "XDG_CONFIG_HOME": str(tmp_path),
        }
        failed = {}
        for line in EXAMPLES:
            _, *arguments = shlex.split(line, comments=True)
            text = " ".join(arguments)
            if text.startswith(NOT_RUN):
                continue
            result = run_with_environment(arguments, environ, stdin=b"pw\n")
            if result.status:
                failed[text] = result
    assert failed == {}
