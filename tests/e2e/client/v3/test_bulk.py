"""Checks batches and pages against servers with generated limits."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vard_http.client import Response
from vard_http.client.v3 import Conflict, Refused
from vard_http.client.v3._batches import Batcher
from vard_http.client.v3._paging import Pager
from vard_http.client.v3.messages import INVALID_ARGUMENT, to_base64

pytestmark = pytest.mark.ci

_sizes = st.lists(st.sampled_from([1, 1000, 300_000, 2_000_000]), max_size=250)


@given(_sizes, st.integers(1, 128), st.integers(1000, 1_500_000), st.sets(st.integers(0, 250)))
def test_each_write_is_applied_once_and_in_order_or_is_reported(sizes, operations, room, conflicts):
    applied = []
    rejections = []

    def commit(batch):
        if len(batch) > operations:
            rejections.append(batch)
            raise Refused("etcdserver: too many operations in txn request", INVALID_ARGUMENT)
        if sum(sizes[each] for each in batch) > room:
            raise Refused("etcdserver: request is too large", INVALID_ARGUMENT)
        if not conflicts.isdisjoint(batch):
            raise Conflict("a key was changed concurrently")
        applied.extend(batch)

    batcher = Batcher(commit, sizes.__getitem__, is_of_one_write=lambda e: type(e) is Conflict)
    results = [(each, error) for batch, error in batcher.send(range(len(sizes))) for each in batch]
    possible = [each for each, size in enumerate(sizes) if size <= room and each not in conflicts]
    assert [each for each, _ in results] == list(range(len(sizes)))
    assert applied == possible == [each for each, error in results if error is None]
    assert len(rejections) < 7, "a limit is remembered"


@given(_sizes, st.sampled_from([2, 200, 2000]), st.integers(2_000_000, 8_000_000))
def test_each_key_is_read_once_and_at_one_revision_whatever_a_response_may_hold(sizes, limit, room):
    names = [to_base64(b"%03d" % number) for number in range(len(sizes))]
    revisions = []

    def respond(call):
        request = json.loads(call.request.body)
        first = len(read)
        page = range(first, min(first + request["limit"], len(sizes)))
        if sum(sizes[each] for each in page) > room:
            raise Refused("grpc: trying to send message larger than max", INVALID_ARGUMENT)
        revisions.append(request["revision"])
        kvs = [{"key": names[each], "mod_revision": "2"} for each in page]
        body = {"header": {"revision": 7 + first}, "kvs": kvs, "more": page.stop < len(sizes)}
        return call.read(Response(200, {}, json.dumps(body).encode()))

    read = []
    pager = Pager(b"0", b"a", limit=limit)
    while pager.start is not None:
        assert pager.start == (read[-1].key + b"\0" if read else b"0")  # the next possible key
        with pager.shrinking():
            read += pager.accept(respond(pager.next_call()))
    assert [to_base64(kv.key) for kv in read] == names
    assert revisions == [0] + [7] * (len(revisions) - 1)
