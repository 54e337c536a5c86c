"""With the cyclic collector off, an ended call leaves nothing, and an open one is in the budget.

Most combinations run with a seeded chance of 1/STRIDE. MEMORY_CHECK_STRIDE=1 runs all.
"""

import asyncio
import contextlib
import gc
import importlib
import itertools
import os
import random
import tracemalloc
import types

import pytest

from tests.harness.in_process.v3_api import run_loop
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from tests.simulated.fuzz.memory.calls import LARGE, LARGE_RESPONSES, Call, every_call, put
from tests.simulated.fuzz.memory.clients import Grpc, GzipGrpc, Http1, Http2, WebSocket
from tests.simulated.fuzz.memory.testbed import VALUE_BYTES, running

STRIDE = int(os.environ.get("MEMORY_CHECK_STRIDE", "10"))
ALWAYS_CHECKED = (b"/v3/kv/put", b"/v3/watch", b"/v2/keys/missing?prevExist=true")

PACKAGES = (
    "_listener",
    "_api.http",
    "_api.v2",
    "_api.v3.rpc",
    "_api.v3.services",
    "_statemachine.mvcc.watch",
)
MODULES = tuple(f"vard_http.{name}" for name in PACKAGES)
FOLDERS = [module.replace(".", "/") for module in MODULES if "v2" not in module]
"""Buffers from these folders must be freed. Those from v2's parser become stored values."""
CALL_STATE = (
    "Call",
    "Stream",
    "Exchange",
    "Watch",
    "Watcher",
    "ResponseQueue",
    "Reservation",
    "Buffer",
)
"""The classes whose instances belong to one call have names that end like this."""

INVALID_TOKEN = ((b"authorization", b"expired.1"),)
LONG_HEADERS = tuple((b"grpc-metadata-%d" % n, b"m" * 6000) for n in range(10))
MANY_HEADERS = tuple((b"h%d" % n, b"%d" % n) for n in range(1200))

every_protocol = pytest.mark.parametrize("client_type", [Grpc, GzipGrpc, Http1, Http2, WebSocket])


@pytest.fixture(autouse=True)
def without_collector():
    # A member imports this in a thread at its first use, which would count as a later call's.
    importlib.import_module("vard_http._ui.peer_poller")
    gc.disable()
    tracemalloc.start()
    yield
    tracemalloc.stop()
    gc.enable()


def sample(calls, ways):
    rng = random.Random(0)
    return [
        (call, way)
        for call, way in itertools.product(calls, ways)
        if call.path in ALWAYS_CHECKED or not rng.randrange(STRIDE)
    ]


def forget_the_past():
    gc.collect(0)  # Only objects that are created later are in the youngest generation.
    tracemalloc.clear_traces()


def survivors(bed):
    """Lists the objects, large buffers and budget that calls have taken since `forget_the_past`."""
    found = [
        kind.__name__
        for kind in set(map(type, gc.get_objects(0)))
        if kind.__name__.endswith(CALL_STATE) and kind.__module__.startswith(MODULES)
    ]
    if bed.member.memory.used_bytes:
        found.append(f"{bed.member.memory.used_bytes} bytes of the budget")
    return found or [
        str(trace)
        for trace in tracemalloc.take_snapshot().traces
        if trace.size >= LARGE // 2 and any(name in trace.traceback[0].filename for name in FOLDERS)
    ]


def cyclic_garbage():
    """Lists the member's objects and frames that only the cyclic collector can free."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect(0)
    gc.set_debug(0)
    names = set()
    for item in gc.garbage:
        if isinstance(item, types.FrameType) and "/vard_http/" in item.f_code.co_filename:
            names.add(item.f_code.co_qualname)
        elif type(item).__module__.startswith("vard_http"):
            names.add(type(item).__name__)
    gc.garbage.clear()
    return sorted(names)


async def leftovers(bed):
    """Waits for the work of other threads, and returns what then remains."""
    await bed.settle()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while survivors(bed):
                await bed.settle()
            return []
    return survivors(bed)


# The ways in which a call ends. One that is still open afterwards is cancelled.


async def served(bed, client, call):
    await client.start(call, [(b"hasleader", b"true")])
    await bed.settle()


async def rejected(bed, client, call):
    await client.start(call, INVALID_TOKEN)
    await bed.settle()


async def malformed(bed, client, call):
    # 0xFF begins a varint that never ends.
    await client.start(call._replace(body=call.body[:-1], message=call.message + b"\xff"))
    await bed.settle()


async def cancelled_within_the_request(bed, client, call):
    await client.start(call, whole=False)
    await run_loop()


async def cancelled_at_once(bed, client, call):
    await client.start(call)


async def cancelled_while_waiting(bed, client, call):
    with bed.without_consensus():
        await client.start(call)
        await run_loop()
        client.cancel()
        await run_loop(5)


async def timed_out(bed, client, call):
    with bed.without_consensus():
        await client.start(call, [(b"grpc-timeout", b"1m")])
        await bed.advance(0.2, step=0.1)


async def cancelled_without_reading(bed, client, call):
    client.stop_reading()
    await served(bed, client, call)


async def disconnected(bed, client, call):
    await cancelled_without_reading(bed, client, call)
    client.close()


ENDINGS = (
    served,
    rejected,
    malformed,
    cancelled_within_the_request,
    cancelled_at_once,
    cancelled_while_waiting,
    timed_out,
    cancelled_without_reading,
    disconnected,
)


async def faults_after(bed, client_type, cases):
    faults = []
    for call, ending in cases:
        forget_the_past()
        client = bed.connect(client_type)
        await ending(bed, client, call)
        client.cancel()
        left = await leftovers(bed)
        client.close()
        await run_loop(5)
        if left := left + cyclic_garbage():
            faults.append(f"{call}, {ending.__name__}: {left}")
            break  # Each further leak would wait for the timeout too.
    return faults


# Before 3.5, etcd rejects any token while auth is off, in the same way as an expired one.
REJECTS_TOKENS = "--claim-version=3.4.23"


@every_protocol
async def test_an_ended_call_leaves_nothing(tmp_path, client_type):
    async with running(tmp_path, REJECTS_TOKENS) as bed:
        cases = sample(every_call(bed.member, client_type), ENDINGS)
        faults = await faults_after(bed, client_type, cases)
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize("client_type", [Grpc, Http1, WebSocket])
async def test_a_call_without_permission_leaves_nothing(tmp_path, client_type):
    async with running(tmp_path) as bed:
        for path, body in {
            b"user/add": b'{"name": "root", "password": "secret"}',
            b"user/grant": b'{"user": "root", "role": "root"}',
            b"enable": b"{}",
        }.items():
            await bed.execute(Call(b"POST", b"/v3/auth/" + path, body))
        endings = (served, rejected, cancelled_while_waiting)
        cases = sample(every_call(bed.member, client_type), endings)
        faults = await faults_after(bed, client_type, cases)
    assert not faults, "\n".join(faults)


async def test_a_failed_v2_write_on_v3_leaves_no_cycle(tmp_path):
    async with running(tmp_path, "--v2-data=v3:/v2") as bed:
        forget_the_past()
        client = bed.connect(Http1)
        await client.start(Call(b"DELETE", b"/v2/keys/missing"))
        await until(lambda: client.status == 404)
        await bed.settle()
        assert not cyclic_garbage()


# The states in which a call holds memory. Each runs without consensus.


async def incomplete(client, call):
    await client.start(call, whole=False)


async def waiting(client, call):
    await client.start(call)


async def awaiting_rejection(client, call):
    await client.start(call, INVALID_TOKEN)


async def abandoned(client, call):
    await awaiting_rejection(client, call)
    await run_loop()
    client.cancel()


async def with_long_headers(client, call):
    await client.start(call, LONG_HEADERS)


async def with_many_headers(client, call):
    await client.start(call, MANY_HEADERS)


STATES = (incomplete, waiting, awaiting_rejection, abandoned, with_long_headers, with_many_headers)

MAX_UNDERCOUNT = 2.2
"""A request may exist both as it was sent and decoded. Large ones get only half of the budget."""

MAX_OVERCOUNT = 6
"""A lock is charged from its start for the copies of its name that it will need."""

UNCOUNTED_BYTES = 50_000
"""A connection and a small call may take this much."""


def disagreement(bed, shared_bytes=0):
    """Compares the budget with what was allocated since `forget_the_past`."""
    allocated, _ = tracemalloc.get_traced_memory()
    counted = bed.member.memory.used_bytes
    if (
        allocated <= MAX_UNDERCOUNT * counted + UNCOUNTED_BYTES
        and counted <= MAX_OVERCOUNT * (allocated + shared_bytes) + UNCOUNTED_BYTES
    ):
        return None
    largest = tracemalloc.take_snapshot().statistics("lineno")[:4]
    return f"{counted} counted, {allocated} allocated: {[*map(str, largest)]}"


async def faults_while_open(bed, client_type, cases):
    faults = []
    for call, state in cases:
        # The first call of a kind also compiles decoders and fills caches.
        for is_warm in (False, True):
            with bed.without_consensus():
                client = bed.connect(client_type)
                await run_loop(5)
                forget_the_past()
                await state(client, call)
                await run_loop(80)
                await bed.finish_disk_reads()
                if is_warm:
                    gc.collect()  # This empties the interpreter's free lists.
                fault = disagreement(bed)
            client.close()
            assert not await leftovers(bed)
            if not fault:
                break
        else:
            faults.append(f"{call}, {state.__name__}: {fault}")
    return faults


@every_protocol
async def test_the_budget_counts_what_a_request_holds(tmp_path, client_type):
    async with running(tmp_path, REJECTS_TOKENS) as bed:
        cases = sample(every_call(bed.member, client_type), STATES)
        faults = await faults_while_open(bed, client_type, cases)
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize("client_type", [Grpc, GzipGrpc, Http1, Http2])
async def test_a_write_beyond_the_quota_is_counted_and_leaves_nothing(tmp_path, client_type):
    calls = [put(b"k", bytes(1_400_000))]
    async with running(tmp_path, "--quota-backend-bytes=2400000", "--quota-mode=alarm") as bed:
        faults = await faults_while_open(bed, client_type, sample(calls, STATES))
        faults += await faults_after(bed, client_type, sample(calls, ENDINGS))
    assert not faults, "\n".join(faults)


@every_protocol
async def test_the_budget_counts_what_a_response_holds(tmp_path, client_type):
    faults = []
    async with running(tmp_path) as bed:
        for call in (call for call in LARGE_RESPONSES if call.suits(client_type)):
            for is_warm, reads in ((False, True), (True, True), (True, False)):
                client = bed.connect(client_type)
                if not reads:
                    client.stop_reading()
                forget_the_past()
                await served(bed, client, call)
                await bed.settle()
                # An unread v2 event is the same object as the one in the store's history.
                if is_warm and (fault := disagreement(bed, 0 if reads else VALUE_BYTES)):
                    faults.append(f"{call}, {reads=}: {fault}")
                client.close()
                assert not await leftovers(bed)
    assert not faults, "\n".join(faults)
