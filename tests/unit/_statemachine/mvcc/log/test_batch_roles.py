"""A batch has the same effect on its proposer, which does not decode it, and on the others."""

import random

import pytest

from tests.harness.in_process.v3_store import FakeWatchClient, batch_of, create_watch
from tests.harness.tiers import first_in_smoke
from tests.unit._statemachine.mvcc.random_requests import (
    WatchedMember,
    is_valid,
    random_request,
    random_txn,
    visible,
)
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode, encode
from vard_http._statemachine import REQUEST_NUMBER_BYTES, ApplierCommand
from vard_http._statemachine.machine import ServerMachine
from vard_http._statemachine.mvcc.log import batches
from vard_http._statemachine.mvcc.watch.watch_stream import WatchStream


@pytest.mark.parametrize("seed", first_in_smoke(range(20)))
def test_the_proposer_and_the_other_members_reach_the_same_state(seed):
    rng = random.Random(seed)
    members = [WatchedMember() for _ in range(3)]
    reference, proposer, other = (ServerMachine([member.applier]) for member in members)
    for index in range(1, 30):
        requests = [random_request(rng) for _ in range(rng.randint(1, 4))]
        requests += filter(is_valid, [random_txn(rng) for _ in range(6)])
        rng.shuffle(requests)
        received = [decode(type(request), encode(request)) for request in requests]
        writes = [batches.write_of(each, "client", rng.choice(("", "user"))) for each in received]
        body = batches.encode_batch([*map(batches.record_of, writes)], index)
        command = ApplierCommand(batches.KIND_BATCH, body, batches.Batch(index, writes))
        data = proposer.encode(command)
        expected = [*map(visible, reference.apply(index, reference.decode(data)))]
        assert [*map(visible, proposer.apply(index, command))] == expected
        other.replay(index, bytes(REQUEST_NUMBER_BYTES) + data)
    assert members[0].state() == members[1].state() == members[2].state()


def revisions_by_response(client):
    return [
        [decode(pb.KeyValue, decode(pb.Event, event).kv).mod_revision for event in response.events]
        for response in client.responses
        if response.events
    ]


@pytest.mark.parametrize("start", range(2, 7))
def test_a_watcher_gets_one_response_for_each_revision_from_its_start_revision_on(start):
    member = WatchedMember()
    client = FakeWatchClient()
    stream = WatchStream(member.applier.hub, client, 1 << 20)
    stream.receive(create_watch(b"k", start=start))
    member.apply_batch(batch_of(*[pb.PutRequest(b"k")] * 5))
    while member.applier.catch_up():
        pass
    assert revisions_by_response(client) == [[revision] for revision in range(start, 7)]
    assert [each.header.revision for each in client.responses[1:]] == [*range(start, 7)]
