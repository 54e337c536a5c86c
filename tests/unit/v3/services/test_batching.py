"""Puts that come together share an entry of the log, once all members know such entries."""

from __future__ import annotations

from typing import cast

import msgspec
import pytest

from tests.unit.httpapi.support import running_replica
from tests.unit.replica.support import until
from vard_http.net.memory import MemoryBudget
from vard_http.replica import ServerReplica
from vard_http.v3.mvcc.commands import KIND_ACCESS, KIND_V3
from vard_http.v3.mvcc.errors import NOT_CAPABLE
from vard_http.v3.pb.messages import PutRequest, PutResponse
from vard_http.v3.services.member import MemberHost


def forget_puts(node: ServerReplica) -> None:
    """Have a member that does not know them, as after an upgrade of the others."""
    cluster = node.cluster
    (member,) = cluster.members.values()
    old = msgspec.structs.replace(member, commands=frozenset({KIND_V3, KIND_ACCESS}))
    node.machine.cluster = msgspec.structs.replace(cluster, members={member.id: old})


@pytest.mark.parametrize(("all_know", "entries"), [(True, 1), (False, 5)])
async def test_puts_that_come_before_a_turn(all_know: bool, entries: int) -> None:
    async with running_replica() as node:
        if not all_know:
            forget_puts(node)
        host = MemberHost(node, 1 << 20, 1 << 30, MemoryBudget(1 << 30))
        before, told = node.applied, list[object]()
        for number in range(5):
            host.propose(PutRequest(key=b"%d" % number, value=b"v"), "me", told.append)
        await until(lambda: len(told) == 5)
        host._timer.cancel()
        assert node.applied == before + entries
        answers = [cast(PutResponse, answer).header for answer in told]
        assert [header and header.revision for header in answers] == [2, 3, 4, 5, 6]


async def test_an_older_member_that_comes_before_the_turn_stops_nobody() -> None:
    async with running_replica() as node:
        host = MemberHost(node, 1 << 20, 1 << 30, MemoryBudget(1 << 30))
        told = list[object]()
        host.propose(PutRequest(key=b"k", value=b"v"), "me", told.append)
        forget_puts(node)
        await until(lambda: bool(told) or node.finished.done())
        host._timer.cancel()
        assert [error.status for error in told] == [NOT_CAPABLE]
