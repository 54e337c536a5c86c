"""These tests check that concurrent Puts share a log entry if all members support that."""

import pytest

from tests.unit.httpapi.support import running_replica
from tests.unit.replica.support import until
from tests.unit.v3.services.support import drop_batch_support
from vard_http.net.memory import MemoryBudget
from vard_http.v3.mvcc.errors import NOT_CAPABLE
from vard_http.v3.pb.messages import PutRequest
from vard_http.v3.services.member import MemberHost


@pytest.fixture
async def replica():
    async with running_replica() as replica:
        yield replica


@pytest.fixture
async def member(replica):
    member = MemberHost(replica, 1 << 20, 1 << 30, MemoryBudget(1 << 30))
    yield member
    member.close()


@pytest.mark.parametrize(("supported", "entries"), [(True, 1), (False, 5)])
async def test_puts_before_one_ready_cycle_share_an_entry(replica, member, supported, entries):
    if not supported:
        drop_batch_support(replica)
    applied_before = replica.applied
    responses = []
    for number in range(5):
        member.propose(PutRequest(key=b"%d" % number, value=b"v"), "client", responses.append)
    await until(lambda: len(responses) == 5)
    assert replica.applied == applied_before + entries
    assert [response.header.revision for response in responses] == [2, 3, 4, 5, 6]


async def test_a_batch_fails_cleanly_if_an_older_member_joins_first(replica, member):
    outcomes = []
    member.propose(PutRequest(key=b"k", value=b"v"), "client", outcomes.append)
    drop_batch_support(replica)
    await until(lambda: outcomes or replica.finished.done())
    assert [error.status for error in outcomes] == [NOT_CAPABLE]
