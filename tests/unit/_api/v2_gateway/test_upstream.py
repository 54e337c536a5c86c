"""Checks that UpstreamWatcher fails over and reloads without missing a change."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from typing import Any

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.v2_gateway import upstream
from vard_http._api.v2_gateway.layout import Transaction
from vard_http._api.v2_gateway.remote import RemoteUpstream, decode_changes
from vard_http._api.v2_gateway.upstream import REPLAYED_REVISIONS, UpstreamWatcher
from vard_http._protobuf.messages import TxnRequest
from vard_http.client import ClientError
from vard_http.client.model import Response
from vard_http.client.requests import Call, Request
from vard_http.client.v3.messages import Refused, to_base64


@pytest.fixture(autouse=True)
def generous_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps a busy machine from timing out a write that waits for the mirror."""
    monkeypatch.setattr(upstream, "CATCH_UP_TIMEOUT_SECONDS", TIMEOUT_SECONDS)


class FakeEtcd:
    """Its first write has revision 2. The first watch stays silent; later ones report the write."""

    def __init__(self) -> None:
        self.watched: list[int] = []
        """Lists the start revision of each watch."""
        self.revision = 1

    async def call(self, call: Call[Mapping[str, Any]]) -> Mapping[str, Any]:
        if call.request.target == "/v3/kv/txn":
            self.revision = max(self.revision, 2)
        response = {"header": {"revision": str(self.revision)}, "succeeded": True}
        return call.read(Response(200, {}, json.dumps(response).encode()))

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


async def test_the_watch_fails_over_from_a_silent_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream, "WATCH_SILENCE_SECONDS", 0.01)
    monkeypatch.setattr(upstream, "RETRY_INTERVAL_SECONDS", 0.0)
    etcd = FakeEtcd()
    watcher = UpstreamWatcher(RemoteUpstream(etcd), b"/p")
    running = asyncio.create_task(watcher.run())
    await watcher.ready.wait()
    transaction = Transaction(b"/p")
    transaction.put(b"/a", b"1")
    succeeded, event = await watcher.write(transaction.message())
    running.cancel()
    assert succeeded
    assert event is not None
    assert (event.action, event.path, event.index) == ("set", b"/1/a", 2)
    assert etcd.watched == [2, 2]


class BusyElsewhereEtcd(FakeEtcd):
    """Has writes only outside the prefix, so no watch reports any. It records the paths called."""

    def __init__(self) -> None:
        super().__init__()
        self.targets: list[str] = []

    async def call(self, call: Call[Mapping[str, Any]]) -> Mapping[str, Any]:
        self.targets.append(call.request.target)
        return await super().call(call)

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        yield b'{"result":{"created":true}}\n'
        await asyncio.Event().wait()


async def test_writes_elsewhere_cause_no_write_of_an_idle_gateway(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(upstream, "WATCH_SILENCE_SECONDS", 0.0)
    etcd = BusyElsewhereEtcd()
    watcher = UpstreamWatcher(RemoteUpstream(etcd), b"/p", can_fail_over=False)
    running = asyncio.create_task(watcher.run())
    await watcher.ready.wait()
    for _ in range(2):
        etcd.revision += 1
        await watcher.check_watch()
        await watcher.check_health()
    running.cancel()
    assert set(etcd.targets) == {"/v3/kv/range"}


async def test_an_idle_gateway_notices_a_change_that_its_watch_has_missed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(upstream, "WATCH_SILENCE_SECONDS", 0.2)
    monkeypatch.setattr(upstream, "RETRY_INTERVAL_SECONDS", 0.0)
    etcd = FakeEtcd()
    watcher = UpstreamWatcher(RemoteUpstream(etcd), b"/p")
    running = asyncio.create_task(watcher.run())
    await watcher.ready.wait()
    etcd.revision = 2
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while watcher.mirror.index < 2:
            await watcher.check_watch()
            await asyncio.sleep(0.01)
    running.cancel()
    assert watcher.mirror.peek(b"/1/a") is not None


@pytest.mark.parametrize(
    "line",
    [
        b'{"error":"token ended","message":"token ended","code":16}',
        b'{"error":{"grpc_code":16,"http_code":401,"message":"token ended"}}',
        b'{"error":{"code":16,"message":"token ended"}}',
    ],
)
def test_each_form_of_an_error_ends_the_watch_with_its_message(line: bytes) -> None:
    with pytest.raises(Refused, match=r"^token ended$"):
        decode_changes(line, b"/p")


class RestoredEtcd(FakeEtcd):
    """Starts at a high revision, then stops and returns at a backup's revision 2."""

    def __init__(self) -> None:
        super().__init__()
        self.revision = 1 + 2 * REPLAYED_REVISIONS
        self.watched_again = asyncio.Event()

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        stream = super().stream(request)
        yield await anext(stream)
        if len(self.watched) == 1:
            self.revision = 2
            raise ClientError("stopped")
        self.watched_again.set()
        await asyncio.Event().wait()


async def test_an_upstream_restored_from_a_backup_is_reloaded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(upstream, "RETRY_INTERVAL_SECONDS", 0.0)
    etcd = RestoredEtcd()
    watcher = UpstreamWatcher(RemoteUpstream(etcd), b"/p")
    running = asyncio.create_task(watcher.run())
    await asyncio.wait_for(etcd.watched_again.wait(), TIMEOUT_SECONDS)
    running.cancel()
    assert etcd.watched == [2 + REPLAYED_REVISIONS, 3]


class SlowEtcd(FakeEtcd):
    """Takes longer to report a change than the watcher tolerates silence."""

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        async for piece in super().stream(request):
            yield piece
            await asyncio.sleep(5 * upstream.WATCH_SILENCE_SECONDS)


async def test_a_slow_change_arrives_despite_repeated_failovers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(upstream, "WATCH_SILENCE_SECONDS", 0.01)
    monkeypatch.setattr(upstream, "RETRY_INTERVAL_SECONDS", 0.0)
    watcher = UpstreamWatcher(RemoteUpstream(SlowEtcd()), b"/p")
    running = asyncio.create_task(watcher.run())
    await watcher.ready.wait()
    async with asyncio.TaskGroup() as writers:
        while watcher.mirror.index < 2:
            await asyncio.wait([writers.create_task(watcher.write(TxnRequest()))], timeout=0.005)
    running.cancel()
    assert watcher.mirror.peek(b"/1/a") is not None
