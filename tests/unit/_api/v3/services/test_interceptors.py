"""Tests of calls with `hasleader: true` on a member that knows no leader."""

import pytest

from vard_http._api.v3.rpc.calls import LocalCall, Streaming, Unary
from vard_http._api.v3.services.interceptors import intercept
from vard_http._protobuf.messages import RangeRequest, RangeResponse, WatchRequest
from vard_http._statemachine.mvcc.errors import NO_LEADER, StatusError

REQUIRE_LEADER = {b"hasleader": b"true"}


class FakeStreamHandler:
    """Ignores all requests, and records whether it was closed."""

    request_type = WatchRequest
    closed = False

    def receive(self, request): ...

    def half_close(self): ...

    def resume(self): ...

    def close(self):
        self.closed = True


def call_unary(metadata, *, has_leader):
    """Calls an intercepted method that responds immediately, and returns the call."""
    method = Unary(RangeRequest, lambda call, _: call.respond(RangeResponse()))
    call = LocalCall(metadata, "client")
    intercept({b"/range": method}, lambda: has_leader, 0.01)[b"/range"].handle(call, RangeRequest())
    return call


async def test_a_call_that_requires_a_leader_is_rejected_without_one():
    with pytest.raises(StatusError) as raised:
        call_unary(REQUIRE_LEADER, has_leader=False)
    assert raised.value.status == NO_LEADER


async def test_a_call_that_requires_a_leader_is_served_with_one():
    assert call_unary(REQUIRE_LEADER, has_leader=True).response.done()


async def test_only_the_value_true_requires_a_leader():
    assert call_unary({b"hasleader": b"1"}, has_leader=False).response.done()


async def test_a_stream_ends_after_three_consecutive_checks_without_a_leader():
    has_leader = [True, False, True, False, False, False]
    handler = FakeStreamHandler()
    methods = intercept({b"/watch": Streaming(lambda _: handler)}, lambda: has_leader.pop(0), 0.001)
    call = LocalCall(REQUIRE_LEADER, "client")
    stream = methods[b"/watch"].open(call)
    with pytest.raises(StatusError) as raised:
        await call.response
    assert raised.value.status == NO_LEADER
    assert not has_leader
    stream.close()
    assert handler.closed
