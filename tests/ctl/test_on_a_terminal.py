"""What `vardctl` tells people only: on a terminal, and nowhere that etcdctl's output is read."""

from __future__ import annotations

import os
import pty
import re
import select
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from tests.ctl.child_process import vardctl
from tests.harness.processes import Server, start_server
from tests.harness.timeouts import PATIENCE
from vard_http.client import Client


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


class Terminal:
    """`vardctl ARGUMENTS` on a terminal of its own, for the length of a `with` block."""

    def __init__(self, server: Server, *arguments: str) -> None:
        self._ours, theirs = pty.openpty()
        url = server.endpoint.client_url
        self._process = subprocess.Popen(
            [sys.executable, "-m", "vard_http.ctl", "--endpoints", url, *arguments],
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            env={**os.environ, "TERM": "xterm", "COLUMNS": "100"},
        )
        os.close(theirs)
        self.shown = ""

    def __enter__(self) -> Terminal:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._ours)

    def until(self, pattern: str) -> str:
        """Reads on until there is such a line, which is returned."""
        deadline = time.monotonic() + PATIENCE
        while not (found := re.search(f"^{pattern}\r?$", self.shown, re.MULTILINE)):
            if not select.select([self._ours], [], [], max(0, deadline - time.monotonic()))[0]:
                raise AssertionError(f"no {pattern} in {self.shown!r}")
            try:
                self.shown += os.read(self._ours, 4096).decode()
            except OSError:  # its end, as Linux tells it
                raise AssertionError(f"no {pattern} in {self.shown!r}") from None
        return found[0].rstrip("\r")


def test_watch_has_the_time_and_what_was_there(server: Server) -> None:
    with Client(server.endpoint.client_url) as client:
        first = client.set("/w/a", "1").node.modified_index
        client.set("/w/a", "2\n3")
        with Terminal(server, "watch", "-f", "-r", "--after-index", str(first - 1), "/w") as shown:
            shown.until(r"earlier   set     /w/a = 1")
            shown.until(r"earlier   set     /w/a = 2\\n3  \(was 1\)")
            client.delete("/w/a")
            shown.until(r"\d\d:\d\d:\d\d  delete  /w/a  \(was 2\\n3\)")
            client.delete("/w", dir=True)
            shown.until(r"\d\d:\d\d:\d\d  delete  /w/")


def test_who_waits_for_a_lock_is_told_who_holds_it(server: Server) -> None:
    with vardctl(server, "lock", "job", "--", "sh", "-c", "echo mine; exec sleep 1000") as holder:
        assert holder.line() == "mine"
        with vardctl(server, "lock", "--who", "job") as asking:
            name = asking.line()
        assert re.fullmatch(r".+:\d+", name)
        with Terminal(server, "lock", "job", "--timeout", "0.1") as waiting:
            waiting.until(f"waiting: {re.escape(name)} holds the lock job")
            waiting.until(f".*not had in 0.1 s: {re.escape(name)} holds it")
    with vardctl(server, "lock", "--who", "free") as asking:
        assert asking.line() == "-"


def test_a_misspelt_command_is_answered_with_the_one_that_was_meant(server: Server) -> None:
    with Terminal(server, "comletion") as shown:
        shown.until("No help topic for 'comletion'")
        shown.until(r"Did you mean completion\?")
    with Terminal(server, "user", "ad") as shown:
        shown.until(r"Did you mean add\?")
    with vardctl(server, "comletion") as process:
        assert process.end() == (3, "No help topic for 'comletion'\n")
