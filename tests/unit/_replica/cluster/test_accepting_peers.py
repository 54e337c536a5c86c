"""Tests that a peer's open connection is checked again when the grounds for accepting it change."""

import asyncio
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from tests.harness.in_process.http_api import running_replica
from vard_http._peer import Handshake, HandshakeRejected
from vard_http.raft.incarnation import Incarnation, IncarnationClaim

PEER = 2
OTHER_INCARNATION = IncarnationClaim(Incarnation(1, 0, "created"))


@pytest.fixture
async def replica():
    async with running_replica() as replica:
        members = replica.cluster.members
        peer = replace(members[replica.me], id=PEER)
        replica.machine.cluster = replace(replica.cluster, members={**members, PEER: peer})
        yield replica


def accept(replica, handshake):
    replica.accept_peer(handshake, Mock(asyncio.Transport))


async def test_a_removal_rejects_a_peer_that_was_accepted(replica):
    await replica.incarnation_guard.establish()
    handshake = Handshake(replica.cluster_id, PEER, replica.me)
    accept(replica, handshake)
    replica.machine.cluster = replace(replica.cluster, removed=frozenset({PEER}))
    with pytest.raises(HandshakeRejected, match="removed"):
        accept(replica, handshake)


async def test_each_handshake_of_a_peer_is_checked(replica):
    await replica.incarnation_guard.establish()
    handshake = Handshake(replica.cluster_id, PEER, replica.me)
    accept(replica, handshake)
    with pytest.raises(HandshakeRejected, match="has data of incarnation"):
        accept(replica, replace(handshake, claim=OTHER_INCARNATION))


async def test_a_history_id_rejects_a_peer_that_was_accepted_before_it(replica):
    handshake = Handshake(replica.cluster_id, PEER, replica.me, claim=OTHER_INCARNATION)
    accept(replica, handshake)
    await replica.incarnation_guard.establish()
    with pytest.raises(HandshakeRejected, match="has data of incarnation"):
        accept(replica, handshake)
