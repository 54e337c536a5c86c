"""Checks that a series of writes cannot starve a read that needs the storage."""

import asyncio
import threading
from types import SimpleNamespace
from typing import cast

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._replica.disk.writer import StorageWriter
from vard_http._replica.metrics import Metrics
from vard_http._storage import Storage
from vard_http._storage.worker import Worker


def test_a_read_that_waits_for_the_storage_comes_before_the_next_write() -> None:
    asyncio.run(_write_twice())


async def _write_twice() -> None:
    worker = Worker()
    writer = StorageWriter(cast(Storage, SimpleNamespace(worker=worker)), Metrics(), None)
    order: list[str] = []
    first = threading.Event()
    second = threading.Event()
    written = asyncio.Event()
    done = asyncio.Event()

    def write_again(error: BaseException | None) -> None:
        assert error is None
        order.append("written")
        writer.run(lambda: _wait(second), lambda _: done.set())
        written.set()

    writer.run(lambda: _wait(first), write_again)
    assert writer.busy
    writer.when_free(lambda _: order.append("read"))
    first.set()
    await written.wait()
    assert order == ["read", "written"]
    assert writer.busy
    second.set()
    await done.wait()
    worker.end()


def _wait(event: threading.Event) -> None:
    assert event.wait(TIMEOUT_SECONDS)
