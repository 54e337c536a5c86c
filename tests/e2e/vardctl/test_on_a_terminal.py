"""The extra output that vardctl prints only on a terminal."""

import re
from collections.abc import Iterator

import pytest

from tests.e2e.vardctl.child_process import PtyProcess, vardctl
from tests.harness.servers.processes import Server, start_server
from vard_http.client import Client


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


def test_watch_shows_the_time_and_the_previous_value(server: Server) -> None:
    with Client(server.endpoint.client_url) as client:
        first = client.set("/w/a", "1").node.modified_index
        client.set("/w/a", "2\n3")
        with PtyProcess(
            server, "watch", "-f", "-r", "--after-index", str(first - 1), "/w"
        ) as terminal:
            terminal.wait_for_line(r"earlier   set     /w/a = 1")
            terminal.wait_for_line(r"earlier   set     /w/a = 2\\n3  \(was 1\)")
            client.delete("/w/a")
            terminal.wait_for_line(r"\d\d:\d\d:\d\d  delete  /w/a  \(was 2\\n3\)")
            client.delete("/w", dir=True)
            terminal.wait_for_line(r"\d\d:\d\d:\d\d  delete  /w/")


def test_lock_waiter_prints_the_holder(server: Server) -> None:
    with vardctl(server, "lock", "job", "--", "sh", "-c", "echo mine; exec sleep 1000") as holder:
        assert holder.line() == "mine"
        with vardctl(server, "lock", "--who", "job") as query:
            name = query.line()
        assert re.fullmatch(r".+:\d+", name)
        with PtyProcess(server, "lock", "job", "--timeout", "0.1") as waiting:
            waiting.wait_for_line(f"waiting: {re.escape(name)} holds the lock job")
            waiting.wait_for_line(f".*not acquired within 0.1 s: {re.escape(name)} holds it")
    with vardctl(server, "lock", "--who", "free") as query:
        assert query.line() == "-"


def test_misspelt_command_gets_a_suggestion(server: Server) -> None:
    with PtyProcess(server, "comletion") as terminal:
        terminal.wait_for_line("No help topic for 'comletion'")
        terminal.wait_for_line(r"Did you mean completion\?")
    with PtyProcess(server, "user", "ad") as terminal:
        terminal.wait_for_line(r"Did you mean add\?")
    with vardctl(server, "comletion") as process:
        assert process.end() == (3, "No help topic for 'comletion'\nDid you mean completion?\n")


@pytest.mark.parametrize("command", ["check", "dump", "dump --v3", "load {file}"])
def test_no_spinner_overwrites_the_password_prompt(server: Server, tmp_path, command) -> None:
    file = tmp_path / "dump.json"
    with Client(server.endpoint.client_url) as client:
        client.set("/dumped/a", "1")
    if "{file}" in command:
        with vardctl(server, "dump", "/dumped", "-o", str(file)) as process:
            assert process.end()[0] == 0
    with PtyProcess(server, "--user", "root", *command.format(file=file).split()) as terminal:
        terminal.wait_for_line(".*Password.*: .*")
        # A spinner begins with the escape sequence that hides the cursor.
        assert terminal.output == "Password for root: "


def test_password_prompts_name_their_user(server: Server) -> None:
    with PtyProcess(server, "--user", "root", "user", "add", "shop") as terminal:
        assert terminal.wait_for_line(".*: ") == "New password for shop: "
        terminal.type("secret\n")
        terminal.wait_for_line("Repeat the new password for shop: ")
        terminal.type("secret\n")
        terminal.wait_for_line("Password for root: ")


@pytest.mark.parametrize("verb", ["add", "passwd"])
def test_a_mistyped_new_password_is_rejected(server: Server, verb: str) -> None:
    with PtyProcess(server, "user", verb, "typist") as terminal:
        terminal.wait_for_line("New password for typist: ")
        terminal.type("secret\n")
        terminal.wait_for_line("Repeat the new password for typist: ")
        terminal.type("secert\n")
        terminal.wait_for_line("Error:  the passwords differ, so nothing was changed")
