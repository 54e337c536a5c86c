"""Listings and v2 watchers keep to the clients' budget, and leave the event loop to others."""

import asyncio
import itertools
import json
import tracemalloc

import pytest

from tests.harness.in_process.v3_api import run_loop
from tests.harness.waiting import until
from tests.simulated.fuzz.memory.calls import Call, get, put
from tests.simulated.fuzz.memory.clients import Grpc, Http1, Http2
from tests.simulated.fuzz.memory.testbed import VALUE_BYTES, running
from vard_http._api.common.scans import flush_history
from vard_http._api.v2 import delivery
from vard_http._api.v2.listings.service import CACHE_SECONDS
from vard_http._listener.memory import Reservation
from vard_http._statemachine.v2 import Event
from vard_http._statemachine.v2.listing import ListingRenderer
from vard_http._statemachine.v2.snapshot import encode_store_snapshot
from vard_http._util import clocks

pytestmark = pytest.mark.ci

BUDGET_BYTES = 16 << 20
LISTING = Call(b"GET", b"/v2/keys/d")
STREAM = Call(b"GET", b"/v2/keys/d?wait=true&recursive=true&stream=true")
LAST_CHUNK = b"\r\n0\r\n\r\n"


class Recorder(Http1):
    def __init__(self, protocol):
        super().__init__(protocol)
        self.writes = []

    def receive(self, data):
        super().receive(data)
        self.writes.append(data)

    @property
    def has_ended(self):
        return b"".join(self.writes[-2:]).endswith(LAST_CHUNK)


@pytest.fixture
async def bed(tmp_path, monkeypatch):
    async with running(tmp_path, f"--max-client-buffer-bytes={BUDGET_BYTES}") as bed:
        monotonic = clocks.monotonic
        monkeypatch.setattr(clocks, "monotonic", lambda: monotonic() + bed.skipped_seconds)
        yield bed


def write(bed, keys, value_bytes, expires=None, directory=b"d"):
    """Changes the store of the only member directly, which is much faster than requests are."""
    for number in range(keys):
        path = b"/1/%b/%d" % (directory, number)
        bed.member.replica.store.set(path, b"v" * value_bytes, expires=expires, now=0)


async def start(bed, call, client_type=Recorder, *, reads=True):
    client = bed.connect(client_type)
    if not reads:
        client.stop_reading()
    await client.start(call)
    await run_loop(10)
    return client


def count_calls(monkeypatch, owner, name):
    calls = []
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *args: calls.append(None) or original(*args))
    return calls


@pytest.mark.parametrize("keys", [3, 1000])
async def test_an_unchanged_directory_is_rendered_once(bed, monkeypatch, keys):
    write(bed, keys, 1000)
    renderings = count_calls(monkeypatch, ListingRenderer, "__init__")

    async def list_directory():
        client = await start(bed, LISTING)
        await until(lambda: client.has_ended or b"".join(client.writes).endswith(b"}\n"))
        return client.received

    size = await list_directory()
    bed.member.replica.store.set(b"/1/elsewhere", b"", now=0)
    assert min(await asyncio.gather(*(list_directory() for _ in range(5)))) >= size
    assert len(renderings) == 1
    write(bed, 1, 0)
    assert max(await asyncio.gather(*(list_directory() for _ in range(5)))) < size
    assert len(renderings) == 2
    await bed.advance(CACHE_SECONDS + 2)
    assert bed.member.memory.used_bytes == 0


async def test_the_ttl_in_a_repeated_listing_counts_down(bed, monkeypatch):
    now = clocks.time_ns()
    write(bed, 1, 0, expires=now + 100 * 10**9)
    for seconds in range(3):
        monkeypatch.setattr(clocks, "time_ns", lambda seconds=seconds: now + seconds * 10**9)
        client = await start(bed, LISTING)
        _, _, body = b"".join(client.writes).partition(b"\r\n\r\n")
        assert json.loads(body)["node"]["nodes"][0]["ttl"] == 100 - seconds


@pytest.mark.parametrize("protocol", [Http1, Http2])
async def test_replaced_values_count_and_end_the_reader_that_holds_them(bed, protocol):
    memory = bed.member.memory
    write(bed, 450, 40_000)
    slow = await start(bed, LISTING, protocol, reads=False)
    assert memory.used_bytes + memory.reclaimable_bytes < 2 << 20
    write(bed, 300, 40_000)
    await run_loop(5)
    assert memory.reclaimable_bytes > 300 * 40_000
    assert not slow.closed
    write(bed, 450, 40_000)
    await until(lambda: slow.closed or (protocol is Http2 and slow.statuses.get(1) == "reset"))
    await until(lambda: memory.used_bytes < 1 << 20)
    assert memory.reclaimable_bytes == 0
    assert not bed.member.replica.store._tree.views


def delete(bed, directory=b"d"):
    bed.member.replica.store.delete(b"/1/" + directory, recursive=True, now=0)


def overwrite(bed):
    write(bed, 300, 40_000)


def install_snapshot(bed):
    store = bed.member.replica.store
    store.restore(encode_store_snapshot(store.freeze()))


async def read_to_the_end(reader):
    reader.read_again()
    await until(lambda: reader.has_ended or reader.closed)
    assert reader.has_ended


@pytest.mark.parametrize("replace", [delete, overwrite, install_snapshot])
async def test_keys_that_several_listings_hold_count_once(bed, replace):
    write(bed, 300, 40_000)
    readers = [await start(bed, LISTING, reads=False) for _ in range(5)]
    replace(bed)
    await run_loop(5)
    assert not any(reader.closed for reader in readers)
    for reader in readers:
        await read_to_the_end(reader)
        assert reader.received > 300 * 40_000
    assert bed.member.memory.reclaimable_bytes == 0


async def test_a_slow_reader_of_replaced_keys_delays_nobody_and_may_finish(bed):
    write(bed, 300, 40_000)
    write(bed, 20, 40_000, directory=b"other")
    slow = await start(bed, LISTING, reads=False)
    delete(bed)
    await run_loop(5)
    other = await start(bed, Call(b"GET", b"/v2/keys/other"))
    assert other.status == 200
    await bed.execute(put(b"large", bytes(400_000)))
    await bed.advance(5)
    await read_to_the_end(slow)


async def test_replaced_keys_give_way_to_other_memory_and_stalled_readers_go_first(bed):
    write(bed, 100, 40_000)
    write(bed, 200, 40_000, directory=b"other")
    stalled = await start(bed, LISTING, reads=False)
    await bed.advance(4)
    recent = await start(bed, Call(b"GET", b"/v2/keys/other"), reads=False)
    delete(bed)
    delete(bed, b"other")
    await run_loop(5)
    assert not stalled.closed
    reservation = Reservation()
    bed.member.memory.reserve(reservation, 5 << 20, None, server_bytes=5 << 20)
    await until(lambda: stalled.closed)
    await read_to_the_end(recent)
    bed.member.memory.release(reservation)


async def test_the_budget_may_close_several_listings_while_it_closes_one(bed):
    readers = []
    write(bed, 450, 40_000)
    for _ in range(4):
        write(bed, 1, 40_000)
        readers.append(await start(bed, LISTING, reads=False))
    await bed.advance(4)
    write(bed, 450, 40_000)
    reservation = Reservation()
    bed.member.memory.reserve(reservation, BUDGET_BYTES, None, server_bytes=BUDGET_BYTES)
    bed.member.memory.release(reservation)
    await until(lambda: all(reader.closed for reader in readers))
    assert bed.member.memory.reclaimable_bytes == 0


async def test_long_listings_wait_until_a_stalled_reader_is_disconnected(bed):
    write(bed, 300, 40_000)
    write(bed, 600, 1, directory=b"short")
    stalled = []
    while not bed.member.memory.congested:
        stalled.append(await start(bed, LISTING, reads=False))
    waiting = await start(bed, LISTING)
    short = await start(bed, Call(b"GET", b"/v2/keys/short"))
    assert (waiting.status, short.status, stalled[0].closed) == (None, 200, False)
    await bed.advance(5)
    await until(lambda: waiting.has_ended)
    assert stalled[0].closed


async def test_each_stream_gets_a_batch_in_one_write_and_others_run_in_between(bed, monkeypatch):
    streams = [await start(bed, STREAM) for _ in range(20)]
    for stream in streams:
        stream.writes.clear()
    monkeypatch.setattr(delivery, "SLICE_SECONDS", 0)
    encodings = count_calls(monkeypatch, Event, "to_json")
    write(bed, 90, 10)
    served = [0]
    while served[-1] < len(streams):
        await asyncio.sleep(0)
        served.append(sum(bool(stream.writes) for stream in streams))
    assert max(after - before for before, after in itertools.pairwise(served)) == 1
    assert len(encodings) == 90
    for stream in streams:
        (data,) = stream.writes
        chunks = data.split(b"\r\n")[1::2]
        assert [json.loads(chunk)["node"]["key"] for chunk in chunks] == [
            f"/d/{number}" for number in range(90)
        ]


async def test_streams_that_writes_outrun_end_without_a_gap_and_no_others(bed, monkeypatch):
    busy = [await start(bed, STREAM) for _ in range(3)]
    quiet = await start(bed, Call(b"GET", b"/v2/keys/d/299?wait=true&stream=true"))
    monkeypatch.setattr(delivery, "SLICE_SECONDS", 0)
    write(bed, 300, 40_000)
    await until(lambda: all(stream.has_ended for stream in busy) and quiet.received > 40_000)
    assert not quiet.has_ended
    assert all(b"/d/299" not in b"".join(stream.writes) for stream in busy)
    await until(lambda: bed.member.memory.used_bytes < 1 << 20)


async def test_idle_watches_keep_to_the_memory_limit_and_stop_no_write(tmp_path):
    async with running(tmp_path, f"--memory-limit-bytes={40 << 20}") as bed:
        clients = [bed.connect(Http1) for _ in range(1100)]
        for client in clients:
            client.send_head(b"GET", STREAM.path, ())
        await until(lambda: all(client.status for client in clients))
        assert 900 < [client.status for client in clients].count(200) <= 1024
        assert bed.member.memory.used_bytes < 1 << 20
        await bed.execute(put(b"large", bytes(500_000)))


@pytest.mark.parametrize("protocol", [Http1, Grpc])
async def test_ranges_that_wait_for_the_budget_hold_no_rows(tmp_path, protocol):
    async with running(tmp_path, f"--memory-limit-bytes={16 << 20}") as bed:
        # The first of these leave the cache, and have to be read from the disk.
        for number in range(10):
            await bed.execute(put(b"other/%d" % number, bytes(VALUE_BYTES)))
        await flush_history(bed.member.replica)
        readers = [bed.connect(protocol) for _ in range(100)]
        for reader in readers:
            reader.stop_reading()
        tracemalloc.start()
        try:
            scan = get(b"other/", range_end=b"other0")
            await asyncio.gather(*(reader.start(scan) for reader in readers))
            await bed.settle()
            held_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert bed.member.memory.congested
        assert held_bytes < bed.member.memory.limit
