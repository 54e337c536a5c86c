"""Tests of Ranges whose values have to be read from the disk."""

from types import SimpleNamespace

import pytest

from tests.harness.in_process.v3_api import FakeMember, Services, run_loop
from tests.harness.in_process.v3_rows import ColdRows
from vard_http._api.v3.rpc import large_response as streaming
from vard_http._api.v3.rpc.calls import LocalCall
from vard_http._protobuf.messages import PutRequest, RangeRequest
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.readers import Fetch
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._util import clocks


class SlowDiskMember(FakeMember):
    """Collects the reads of rows in `fetches`, for the test to complete."""

    def __init__(self):
        super().__init__()
        self.applier = V3Applier(ColdRows())
        self.fetches = []

    def read_rows(self, numbers, done):
        self.fetches.append((self.store.revisions.rows.kvs(numbers), done))

    async def get(self):
        """Starts a Range of the key "k", and returns the future for its response."""
        call = LocalCall({}, "client")
        Services(self).kv.range(call, RangeRequest(key=b"k"))
        await run_loop()
        return call.response

    async def complete_fetch(self, *, fail=False):
        kvs, done = self.fetches.pop()
        done(None if fail else kvs)
        await run_loop()


@pytest.fixture
async def member():
    member = SlowDiskMember()
    member.store.put(PutRequest(key=b"k", value=b"first"))
    return member


def revision_and_value(response):
    (kv,) = response.result().kvs
    return response.result().header.revision, fields_of(kv).value


async def test_the_response_shows_the_revision_at_which_the_read_began(member):
    response = await member.get()
    member.store.put(PutRequest(key=b"k", value=b"second"))
    await member.complete_fetch()
    assert revision_and_value(response) == (2, b"first")


async def test_the_next_read_needs_no_disk(member):
    await member.get()
    await member.complete_fetch()
    assert revision_and_value(await member.get()) == (2, b"first")


async def test_the_read_starts_again_if_its_row_is_gone(member):
    response = await member.get()
    member.store.put(PutRequest(key=b"k", value=b"second"))
    await member.complete_fetch(fail=True)
    await member.complete_fetch()
    assert revision_and_value(response) == (3, b"second")


async def test_a_row_of_a_replaced_store_is_neither_sent_nor_cached(member):
    response = await member.get()
    member.applier = V3Applier(ColdRows())
    member.store.put(PutRequest(key=b"k", value=b"from a snapshot"))
    await member.complete_fetch()
    await member.complete_fetch()
    assert revision_and_value(response) == (2, b"from a snapshot")


async def test_the_wait_for_the_disk_counts_as_reading_and_not_as_sending(member, monkeypatch):
    clock = SimpleNamespace(now=0)
    monkeypatch.setattr(clocks, "monotonic", lambda: clock.now)
    pending = member.store.range(RangeRequest(key=b"k"))
    pending.open()
    response = streaming.LargeResponse(pending, member.slices)
    for part in response.protobuf(b""):
        clock.now += 1 if isinstance(part, Fetch) else 100
    assert response.read_seconds == 1
