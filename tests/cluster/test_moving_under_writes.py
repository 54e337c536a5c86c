"""Clients that write move to a gateway and back by the commands of docs/moving.md.

`MOVED_KEYS=100000` moves so many keys.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import pytest

from tests.cluster.client import leaves, put
from tests.cluster.test_moving import commands
from tests.harness.gateway import running_gateways
from tests.harness.http1 import Response
from tests.harness.processes import Server, start_server
from tests.harness.timeouts import PATIENCE

KEYS = int(os.environ.get("MOVED_KEYS", "200"))
CLIENTS = 4


def insist(send: Callable[..., Response], *arguments: Any, done: bytes = b"", **form: str) -> None:
    """A write, which is repeated if a busy etcd times out.

    Only then may it be refused, in words with `done`, which show that it has happened already.
    """
    is_repeated = False
    while (answer := send(*arguments, **form)).status == 500:
        is_repeated = True
    assert answer.status in (200, 201) or (is_repeated and done and done in answer.body), answer


class Writer:
    """A client that changes its own keys, and checks at each step that its last write is there."""

    def __init__(self, number: int) -> None:
        self.directory = f"client/{number}"
        self.keys: dict[str, str] = {}
        self.writes = 0
        self._stopped = threading.Event()
        self._thread: threading.Thread | None = None
        self._error: BaseException | None = None

    def fill(self, server: Server) -> None:
        with server.connect() as connection:
            for number in range(KEYS // CLIENTS):
                key = f"{self.directory}/{number % 100}/{number}"
                insist(put, connection, key, "first")
                self.keys[key] = "first"

    def start(self, server: Server) -> None:
        self._stopped.clear()
        self._thread = threading.Thread(target=self._run, args=(server,))
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        if self._thread is not None:
            self._thread.join()
        assert self._error is None, self._error

    def _run(self, server: Server) -> None:
        try:
            with server.connect() as connection:
                names = list(self.keys)
                while not self._stopped.is_set():
                    self.writes += 1
                    key = names[self.writes * 7 % len(names)]
                    counter, new = f"{self.directory}/writes", f"{self.directory}/new/{self.writes}"
                    for name, value in ((key, str(self.writes)), (new, "x")):
                        insist(put, connection, name, value)
                        self.keys[name] = value
                    before = self.keys.get(counter)
                    condition = {"prevExist": "false"} if before is None else {"prevValue": before}
                    done = b"already exists" if before is None else b"!= %d]" % self.writes
                    insist(put, connection, counter, str(self.writes), done=done, **condition)
                    self.keys[counter] = str(self.writes)
                    if self.writes > 5:
                        old = f"{self.directory}/new/{self.writes - 5}"
                        insist(connection.request, "DELETE", f"/v2/keys/{old}", done=b"not found")
                        del self.keys[old]
                    self._stopped.wait(0.2)
        except BaseException as error:
            self._error = error


class Following:
    """The command at work, and what its terminal shows."""

    def __init__(self, command: str) -> None:
        terminal, inside = os.openpty()
        started = [sys.executable, "-m", "vard_http", *shlex.split(command)[1:]]
        self._process = subprocess.Popen(started, stderr=inside)
        os.close(inside)
        self._terminal = terminal
        self.shown = ""

    def wait_for(self, index: int) -> None:
        """Until all is there up to `index`."""
        deadline = time.monotonic() + PATIENCE + KEYS / 50
        while int(([0, *re.findall(r"up to index (\d+);", self.shown)])[-1]) < index:
            assert time.monotonic() < deadline, self.shown[-1000:]
            try:
                self.shown = self.shown[-2000:] + os.read(self._terminal, 4096).decode()
            except OSError:
                pytest.fail(f"the command has ended: {self.shown}")

    def end(self) -> str:
        """Press Ctrl-C; returns what it says then."""
        self._process.send_signal(signal.SIGINT)
        try:
            while piece := os.read(self._terminal, 4096):
                self.shown += piece.decode()
        except OSError:
            pass  # the terminal's other end is closed
        assert self._process.wait() == 0, self.shown
        return self.shown

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._terminal)


@contextmanager
def following(command: str) -> Iterator[Following]:
    running = Following(command)
    try:
        yield running
    finally:
        running.close()


@pytest.mark.etcd
@pytest.mark.timeout(600 + KEYS / 25)
def test_clients_that_write_move_to_a_gateway_and_back_without_a_loss() -> None:
    there, mark, back = commands("From v2 to an etcd that has only v3")
    writers = [Writer(number) for number in range(CLIENTS)]
    with (
        start_server("etcd") as old,
        running_gateways("etcd") as (new, (gateway,)),
        start_server("etcd") as fresh,
    ):
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(lambda writer: writer.fill(old), writers))
        for writer in writers:
            writer.start(old)
        try:
            for move, v2, source, target in (
                (there, old, old, gateway),
                (back, fresh, gateway, fresh),
            ):
                typed = [
                    line.replace("http://old:2379", server.endpoint.client_url).replace(
                        "http://new:2379", new.endpoint.client_url
                    )
                    for line, server in ((move, v2), (mark, source))
                ]
                curl = [*shlex.split(typed[1]), "--max-time", str(PATIENCE)]
                begun, done = time.monotonic(), sum(writer.writes for writer in writers)
                with following(typed[0]) as running:
                    running.wait_for(1)
                    print(f"all there after {time.monotonic() - begun:.1f} s")
                    for writer in writers:
                        writer.stop()
                        stopped = time.monotonic()
                        answer: Any = {"errorCode": 300}
                        while answer.get("errorCode") == 300:
                            answer = json.loads(subprocess.check_output(curl))
                        running.wait_for(answer["node"]["modifiedIndex"])
                        print(f"a client stood still for {time.monotonic() - stopped:.2f} s")
                        writer.start(target)
                    print(running.end().rpartition("once more")[2])
                done = sum(writer.writes for writer in writers) - done
                print(f"{done} rounds of 4 writes in {time.monotonic() - begun:.1f} s")
        finally:
            for writer in writers:
                writer.stop()
        found = {key: value for key, (value, _) in leaves(fresh, "client").items()}
        assert found == {key: value for writer in writers for key, value in writer.keys.items()}
