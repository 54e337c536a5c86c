"""Repeats a v3 put through one member in the background, and records each outcome."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import orjson

from tests.harness.clients.v2 import CONNECTION_ERRORS
from tests.harness.clients.v3 import to_base64
from tests.harness.clients.wire import Connection
from tests.harness.waiting import wait_until

PAUSE_SECONDS = 0.05


class Puts:
    """Holds the time of each acknowledged put, and the error of each failed one."""

    def __init__(self):
        self.acknowledged = []
        self.errors = []

    def wait_for_more(self, count=1):
        """Waits until `count` more puts have ended, with either outcome."""
        total = self._count() + count
        wait_until(lambda: self._count() >= total, f"{count} more puts have ended")

    def _count(self):
        return len(self.acknowledged) + len(self.errors)


@contextmanager
def repeated_puts(server, clients=1, value_bytes=10):
    """Yields the Puts of clients that each have one in flight. Leaving waits for those."""
    puts = Puts()
    stop = threading.Event()
    body = orjson.dumps({"key": to_base64("repeated"), "value": to_base64("v" * value_bytes)})
    with ThreadPoolExecutor(clients) as threads:
        runs = [threads.submit(_repeat, server.port, body, puts, stop) for _ in range(clients)]
        try:
            yield puts
        finally:
            stop.set()
    for run in runs:
        run.result()


def _repeat(port, body, puts, stop):
    while not stop.is_set():
        try:
            with Connection(port) as connection:
                response = connection.request("POST", "/v3/kv/put", None, body)
        except CONNECTION_ERRORS as error:
            puts.errors.append(repr(error))
        else:
            if response.status == 200:
                puts.acknowledged.append(time.monotonic())
            else:
                puts.errors.append(response.body.decode())
        stop.wait(PAUSE_SECONDS)
