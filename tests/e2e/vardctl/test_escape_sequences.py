"""Checks that untrusted text cannot control the terminal and is unchanged in a pipe."""

import ast
import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

import vard_http
from tests.e2e.vardctl.terminal import Screen, on_a_terminal
from tests.harness.clients.vardctl import run
from tests.harness.servers.processes import Server, start_server
from vard_http._backup.status import print_status
from vard_http._util.terminal import escape_controls
from vard_http.client import Client

pytestmark = pytest.mark.ci

HOSTILE = "\x1b]0;title\x07\x9b2J\u202e"
"""Sets the window's title, clears the screen by the 8-bit CSI, and reverses the text after it."""


def assert_escaped(output: str) -> None:
    assert "title" in output
    assert not [part for part in ("\x1b]", "\x07", "\x9b", "\u202e") if part in output], output


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as server, Client(server.endpoint.client_url) as client:
        client.set("/app/v", "old")
        client.set("/app/v", HOSTILE)
        client.set(f"/app/k{HOSTILE}", "v")
        client.set("/app/[/b]", "v")
        client.add_user(f"u{HOSTILE}", "password")
        client.add_role(f"r{HOSTILE}")
        with client.lock("l", ttl=600, text=HOSTILE):
            yield server


@pytest.mark.parametrize(
    "line",
    [
        "get /app/v",
        "-o json get /app/v",
        "-o extended get /app/v",
        "ls /app",
        "tree /app",
        "find title",
        "dump --source listing /app",
        "history /app/v",
        "-o json history /app/v",
        "diff /app@{first}",
        "undo --dry-run /app@{first}",
        "watch -r --after-index {second} /app",
        "lock --who l",
        "lock --timeout 0.01 l",
        "set --swap-with-value other /app/v new",
        "user list",
        "role list",
    ],
)
def test_commands_escape_untrusted_text(server: Server, line: str) -> None:
    with Client(server.endpoint.client_url) as client:
        second = client.get("/app/v").node.modified_index
    assert_escaped(on_a_terminal(server, *line.format(first=second - 1, second=second).split()))


def test_member_names_are_escaped() -> None:
    name = HOSTILE.replace(";", "")
    with start_server("vard") as server:
        server.terminate()
        server.extra_flags = ["--name", name]
        server.start()
        for line in ("member list", "status", "top --once"):
            assert_escaped(on_a_terminal(server, *line.split()))


def test_backup_and_import_messages_are_escaped() -> None:
    with contextlib.redirect_stderr(Screen()) as screen:
        print_status(f"user {HOSTILE}")
    assert_escaped(screen.text())


@pytest.mark.parametrize(
    ("text", "output"),
    [
        ("grüße\t世界\r\nnext\n", "grüße\t世界\r\nnext\n"),
        ("true\rfalse\b\x7f", r"true\x0dfalse\x08\x7f"),
        (b"\x9b2J".decode(errors="surrogateescape"), r"\x9b2J"),
    ],
    ids=["ordinary text", "overwriting", "not UTF-8"],
)
def test_only_control_characters_are_escaped(text: str, output: str) -> None:
    assert escape_controls(text) == output


def test_pipe_gets_values_unchanged(server: Server) -> None:
    assert run(server, "get", "/app/v").out == f"{HOSTILE}\n"
    assert run(server, "lock", "--who", "l").out == f"{HOSTILE}\n"
    assert f"+{HOSTILE}\n" in run(server, "diff", "/app/v@4").out


def test_brackets_in_a_key_are_not_markup(server: Server) -> None:
    dumped = run(server, "dump", "/app/[/b]")
    assert dumped.status == 0
    assert run(server, "load", "--to", "/[/i]", stdin=dumped.out.encode()).status == 0
    assert run(server, "get", "/[/i]").out == "v\n"


def test_no_command_prints_except_through_the_escaping_functions() -> None:
    root = Path(vard_http.__file__).parent
    direct = {"print", "click.echo", "click.secho", "Console", "sys.stdout.write"}
    files = {
        str(path.relative_to(root))
        for package in ("_vardctl", "_cli/dev", "_backup")
        for path in (root / package).rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and ast.unparse(node.func) in direct
    }
    assert files == {"_backup/status.py"}, "only this file calls escape_controls itself"
