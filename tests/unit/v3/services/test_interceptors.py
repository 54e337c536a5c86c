"""Calls with `hasleader: true` on a member that knows no leader."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

import pytest

from vard_http.v3.mvcc.errors import NO_LEADER, StatusError
from vard_http.v3.pb.messages import RangeRequest, WatchRequest
from vard_http.v3.rpc.calls import Methods, Streaming, Unary
from vard_http.v3.services.interceptors import intercept

WANTED = {b"hasleader": b"true"}


class Call:
    busy = False
    over = False
    peer = ""
    names: tuple[bytes, ...] = ()
    when_over: Callable[[], object] | None = None

    def __init__(self, metadata: Mapping[bytes, bytes]) -> None:
        self.metadata = metadata
        self.ended: asyncio.Future[StatusError | None] = asyncio.Future()

    def send(self, response: Any, endings: Any = ()) -> None: ...

    def answer(self, response: Any) -> None: ...

    def end(self, error: StatusError | None = None) -> None:
        self.ended.set_result(error)


class Receiver:
    request_type = WatchRequest
    closed = False

    def receive(self, request: Any) -> None: ...

    def half_close(self) -> None: ...

    def resume(self) -> None: ...

    def close(self) -> None:
        self.closed = True


def methods(has_leader: bool, receiver: Receiver | None = None) -> Methods:
    plain: Methods = {
        b"/range": Unary(RangeRequest, lambda call, _: call.end()),
        b"/watch": Streaming(lambda _: receiver or Receiver()),
    }
    return intercept(plain, lambda: has_leader, 0.01)


@pytest.mark.parametrize(
    ("metadata", "has_leader", "refused"),
    [(WANTED, False, True), (WANTED, True, False), ({b"hasleader": b"1"}, False, False)],
)
async def test_who_wants_a_leader_is_refused_without_one(
    metadata: Mapping[bytes, bytes], has_leader: bool, refused: bool
) -> None:
    method = methods(has_leader)[b"/range"]
    assert isinstance(method, Unary)
    call = Call(metadata)
    if refused:
        with pytest.raises(StatusError) as told:
            method.handle(call, RangeRequest())
        assert told.value.status == NO_LEADER
    else:
        method.handle(call, RangeRequest())
        assert call.ended.done()


async def test_a_stream_ends_once_there_has_been_no_leader_for_long() -> None:
    leads = [True, False, True, False, False, False]
    receiver = Receiver()
    plain: Methods = {b"/watch": Streaming(lambda _: receiver)}
    method = intercept(plain, lambda: leads.pop(0), 0.001)[b"/watch"]
    assert isinstance(method, Streaming)
    call = Call(WANTED)
    opened = method.open(call)
    assert (await call.ended).status == NO_LEADER
    assert not leads
    opened.close()
    assert receiver.closed
