"""Migrates active clients to a gateway and back, with the commands in docs/guides/gateway.md.

Set MOVED_KEYS, for example to 100000, to change the number of keys.
"""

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

from tests.e2e.migration.guide import guide_commands
from tests.harness.clients.http1 import Response
from tests.harness.clients.v2 import list_keys, put
from tests.harness.servers.gateway import running_gateways
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

KEYS = int(os.environ.get("MOVED_KEYS", "200"))
CLIENTS = 4


def write_until_applied(
    send: Callable[..., Response], *arguments: Any, conflict: bytes = b"", **form: str
) -> None:
    """Sends a write, and retries it if a busy etcd times out.

    A retry may be rejected with an error that contains `conflict`, which shows that an earlier
    attempt was applied.
    """
    retried = False
    while (response := send(*arguments, **form)).status == 500:
        retried = True
    assert response.status in (200, 201) or (retried and conflict and conflict in response.body), (
        response
    )


class Writer:
    """Changes its own keys, and checks by compare-and-swap that no write was lost."""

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
                write_until_applied(put, connection, key, "first")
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
                    counter = f"{self.directory}/writes"
                    new = f"{self.directory}/new/{self.writes}"
                    for name, value in ((key, str(self.writes)), (new, "x")):
                        write_until_applied(put, connection, name, value)
                        self.keys[name] = value
                    before = self.keys.get(counter)
                    condition = {"prevExist": "false"} if before is None else {"prevValue": before}
                    conflict = b"already exists" if before is None else b"!= %d]" % self.writes
                    write_until_applied(
                        put, connection, counter, str(self.writes), conflict=conflict, **condition
                    )
                    self.keys[counter] = str(self.writes)
                    if self.writes > 5:
                        old = f"{self.directory}/new/{self.writes - 5}"
                        write_until_applied(
                            connection.request, "DELETE", f"/v2/keys/{old}", conflict=b"not found"
                        )
                        del self.keys[old]
                    self._stopped.wait(0.2)
        except BaseException as error:
            self._error = error


class MoveProcess:
    """Runs the migration command on a pseudo-terminal and collects its output."""

    def __init__(self, command: str) -> None:
        terminal, process_end = os.openpty()
        started = [sys.executable, "-m", "vard_http", *shlex.split(command)[1:]]
        self._process = subprocess.Popen(started, stderr=process_end)
        os.close(process_end)
        self._terminal = terminal
        self.output = ""

    def wait_for(self, index: int) -> None:
        """Waits until the command reports that it has copied everything up to `index`."""
        deadline = time.monotonic() + TIMEOUT_SECONDS + KEYS / 50
        while int(([0, *re.findall(r"up to index (\d+);", self.output)])[-1]) < index:
            assert time.monotonic() < deadline, self.output[-1000:]
            try:
                self.output = self.output[-2000:] + os.read(self._terminal, 4096).decode()
            except OSError:
                pytest.fail(f"the command has ended: {self.output}")

    def end(self) -> str:
        """Sends SIGINT, waits for a clean exit, and returns the output."""
        self._process.send_signal(signal.SIGINT)
        try:
            while piece := os.read(self._terminal, 4096):
                self.output += piece.decode()
        except OSError:
            pass  # the terminal's other end is closed
        assert self._process.wait() == 0, self.output
        return self.output

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._terminal)


@contextmanager
def running_move(command: str) -> Iterator[MoveProcess]:
    running = MoveProcess(command)
    try:
        yield running
    finally:
        running.close()


@pytest.mark.etcd
@pytest.mark.timeout(600 + KEYS / 25)
def test_active_clients_migrate_to_a_gateway_and_back_without_losing_a_write() -> None:
    forth, mark, back = guide_commands("From v2 to an etcd that has only v3", "guides/gateway.md")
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
                (forth, old, old, gateway),
                (back, fresh, gateway, fresh),
            ):
                command_lines = [
                    line.replace("http://old:2379", server.endpoint.client_url).replace(
                        "http://new:2379", new.endpoint.client_url
                    )
                    for line, server in ((move, v2), (mark, source))
                ]
                curl = [*shlex.split(command_lines[1]), "--max-time", str(TIMEOUT_SECONDS)]
                begun = time.monotonic()
                done = sum(writer.writes for writer in writers)
                with running_move(f"{command_lines[0]} --leave-out hidden") as running:
                    running.wait_for(1)
                    print(f"copied all keys after {time.monotonic() - begun:.1f} s")
                    for writer in writers:
                        writer.stop()
                        stopped = time.monotonic()
                        response: Any = {"errorCode": 300}
                        while response.get("errorCode") == 300:
                            response = json.loads(subprocess.check_output(curl))
                        running.wait_for(response["node"]["modifiedIndex"])
                        print(f"a client was stopped for {time.monotonic() - stopped:.2f} s")
                        writer.start(target)
                    print(running.end().rpartition("once more")[2])
                done = sum(writer.writes for writer in writers) - done
                print(f"{done} rounds of 4 writes in {time.monotonic() - begun:.1f} s")
        finally:
            for writer in writers:
                writer.stop()
        stored = {key: value for key, (value, _) in list_keys(fresh, "client").items()}
        assert stored == {key: value for writer in writers for key, value in writer.keys.items()}
