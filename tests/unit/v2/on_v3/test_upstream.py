"""Following an etcd: a member that falls silent is left, and nothing is missed by that."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from typing import Any, cast

import pytest

from tests.harness.timeouts import PATIENCE
from vard_http.client import AsyncClient, ClientError
from vard_http.client.model import Response
from vard_http.client.requests import Call, Request
from vard_http.client.v3.messages import to_base64
from vard_http.v2.on_v3 import upstream
from vard_http.v2.on_v3.layout import Transaction
from vard_http.v2.on_v3.upstream import REPLAYED_REVISIONS, UpstreamWatcher


class Etcd:
    """The first write makes revision 2. Of two members only the second one tells of it."""

    def __init__(self) -> None:
        self.watched: list[int] = []
        """Where each watch began."""
        self.revision = 1

    async def call(self, call: Call[Mapping[str, Any]]) -> Mapping[str, Any]:
        if call.request.target == "/v3/kv/txn":
            self.revision = max(self.revision, 2)
        answer = {"header": {"revision": str(self.revision)}, "succeeded": True}
        return call.read(Response(200, {}, json.dumps(answer).encode()))

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        assert request.body is not None
        self.watched.append(json.loads(request.body)["create_request"]["start_revision"])
        yield b'{"result":{"created":true}}\n'
        if len(self.watched) > 1:
            kv = {"key": to_base64(b"/p/a"), "value": to_base64(b"1"), "mod_revision": "2"}
            line = json.dumps({"result": {"events": [{"kv": kv}]}}).encode() + b"\n"
            yield line[:20]
            yield line[20:]
        await asyncio.Event().wait()


async def test_a_silent_member_is_left_for_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream, "WATCH_SILENCE_SECONDS", 0.01)
    monkeypatch.setattr(upstream, "RETRY_INTERVAL_SECONDS", 0.0)
    etcd = Etcd()
    followed = UpstreamWatcher(cast(AsyncClient, etcd), b"/p")
    running = asyncio.create_task(followed.run())
    await followed.ready.wait()
    transaction = Transaction(b"/p")
    transaction.put(b"/a", b"1")
    succeeded, event = await followed.write(transaction.message())
    running.cancel()
    assert succeeded
    assert event is not None
    assert (event.action, event.path, event.index) == ("set", b"/1/a", 2)
    assert etcd.watched == [2, 2]


class Restored(Etcd):
    """Far on, until it is stopped and comes back with a backup's revision 2."""

    def __init__(self) -> None:
        super().__init__()
        self.revision = 1 + 2 * REPLAYED_REVISIONS
        self.watched_again = asyncio.Event()

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        told = super().stream(request)
        yield await anext(told)
        if len(self.watched) == 1:
            self.revision = 2
            raise ClientError("stopped")
        self.watched_again.set()
        await asyncio.Event().wait()


async def test_an_etcd_that_was_restored_is_read_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream, "RETRY_INTERVAL_SECONDS", 0.0)
    etcd = Restored()
    followed = UpstreamWatcher(cast(AsyncClient, etcd), b"/p")
    running = asyncio.create_task(followed.run())
    await asyncio.wait_for(etcd.watched_again.wait(), PATIENCE)
    running.cancel()
    assert etcd.watched == [2 + REPLAYED_REVISIONS, 2]


class Slow(Etcd):
    """All members take longer to tell of a change than a silent one is waited for."""

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        async for piece in super().stream(request):
            yield piece
            await asyncio.sleep(5 * upstream.WATCH_SILENCE_SECONDS)


async def test_a_change_that_takes_long_comes_while_others_keep_asking(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(upstream, "WATCH_SILENCE_SECONDS", 0.01)
    monkeypatch.setattr(upstream, "RETRY_INTERVAL_SECONDS", 0.0)
    followed = UpstreamWatcher(cast(AsyncClient, Slow()), b"/p")
    running = asyncio.create_task(followed.run())
    await followed.ready.wait()
    async with asyncio.TaskGroup() as writers:
        while followed.mirror.index < 2:
            await asyncio.wait([writers.create_task(followed.write({}))], timeout=0.005)
    running.cancel()
    assert followed.mirror.peek(b"/1/a") is not None
