"""The JSON gateway's shortcut responds and counts as its general path does."""

import asyncio
import random

import pytest

from tests.harness.in_process.v3_api import FakeMember, methods_of
from vard_http._api.common.request import Request
from vard_http._api.v3.rpc.json_gateway import handle_request
from vard_http._api.v3.rpc.json_shortcut import JsonShortcut
from vard_http._api.v3.rpc.metrics import CallCounters
from vard_http._config.claim import DEFAULT_CLAIM
from vard_http._listener.memory import MemoryBudget
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.messages import PutRequest, RangeRequest
from vard_http._statemachine.mvcc.errors import CANCELED

PUT = b"/etcdserverpb.KV/Put"
RANGE = b"/etcdserverpb.KV/Range"


class Gateway:
    def __init__(self):
        self.methods = methods_of(FakeMember())
        self.ended = asyncio.Queue()
        self.counters = CallCounters(self.observe)

    def observe(self, call, code, seconds):
        trace = call.trace
        sizes = (trace.request_bytes, trace.response_bytes)
        self.ended.put_nowait((code, call.peer, call.metadata, trace.request, sizes))

    def start(self, path, headers, body, respond, allowed=True):
        shortcut = JsonShortcut(
            self.methods[path], self.counters, MemoryBudget(), DEFAULT_CLAIM, lambda _: allowed
        )
        return shortcut.start(Request(b"POST", b"", b"", headers, body, address="a"), respond)

    async def by_shortcut(self, path, headers, body):
        response = asyncio.Future()
        assert self.start(path, headers, body, response.set_result)
        return await self.outcome(await response)

    async def by_task(self, path, headers, body):
        options = {"memory": MemoryBudget(), "counters": self.counters}
        response = await handle_request(self.methods[path], headers, body, "a", **options)
        return await self.outcome(response)

    async def outcome(self, response):
        streamed = response.lines and b"".join([part async for part in response.lines])
        return response.status, streamed, response.block, response.body, self.ended.get_nowait()


async def test_both_paths_agree():
    rng = random.Random(0)
    short, general = Gateway(), Gateway()
    kinds = set()
    for _ in range(400):
        key = rng.randbytes(rng.choice([0] + [1] * 9))
        put = PutRequest(key=key, value=bytes(2900), lease=rng.choice([0] * 9 + [7]))
        read = RangeRequest(key=key, range_end=rng.choice([b"", b"\0"]))
        path, message = rng.choice([(PUT, put)] * 4 + [(RANGE, read)])
        request = (path, rng.choice([{}] * 9 + [{b"authorization": b"x"}]), to_json(message))
        outcome = await short.by_shortcut(*request)
        assert outcome == await general.by_task(*request)
        kinds.add((outcome[0], bool(outcome[1])))
    assert kinds >= {(200, False), (200, True), (400, False), (404, False)}
    assert short.counters.started == general.counters.started


async def test_a_cancelled_call_is_counted_and_gets_no_response():
    gateway = Gateway()
    responses = []
    cancel = gateway.start(PUT, {}, b'{"key":"YQ=="}', responses.append)
    cancel()
    assert (await gateway.ended.get())[0] == CANCELED
    assert responses == []


@pytest.mark.parametrize(
    ("headers", "body", "allowed"),
    [({b"grpc-timeout": b"1S"}, b"{}", True), ({}, b"{x", True), ({}, b"{}", False)],
)
async def test_other_requests_are_left_to_the_general_path(headers, body, allowed):
    gateway = Gateway()
    assert gateway.start(PUT, headers, body, pytest.fail, allowed) is None
    assert not gateway.counters.started
