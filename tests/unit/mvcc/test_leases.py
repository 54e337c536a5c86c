"""Leases: when they end, on the leader."""

from __future__ import annotations

import pytest

from vard_http.mvcc.errors import LEASE_EXISTS, LEASE_TTL_TOO_LARGE, Status, StatusError
from vard_http.mvcc.leases import MAX_REVOKED, MAX_TTL, Deadlines, Leases

SECOND = 1_000_000_000


def granted(*ttls: int) -> Leases:
    leases = Leases()
    for number, ttl in enumerate(ttls, 1):
        leases.grant(number, ttl)
    return leases


def test_a_new_leader_gives_every_lease_its_full_time() -> None:
    leases = granted(10, 20)
    deadlines = Deadlines(leases, 100 * SECOND, SECOND)
    assert [deadlines.remaining(lease, 100 * SECOND) for lease in leases] == [11, 21]
    assert deadlines.due(111 * SECOND - 1) == []
    assert deadlines.due(111 * SECOND) == [1]
    assert deadlines.due(121 * SECOND) == [1, 2]


def test_a_renewed_lease_lives_on_and_one_that_ended_does_not() -> None:
    leases = granted(10)
    lease = leases.find(1)
    deadlines = Deadlines(leases, 0, 0)
    assert deadlines.renew(lease, 9 * SECOND)
    assert deadlines.due(18 * SECOND) == []
    assert deadlines.due(19 * SECOND) == [1]
    assert not deadlines.renew(lease, 19 * SECOND)
    assert deadlines.remaining(lease, 19 * SECOND) == -1


def test_a_lease_that_ended_while_its_leader_stood_still_is_not_renewed() -> None:
    leases = granted(10)
    assert not Deadlines(leases, 0, 0).renew(leases.find(1), 10 * SECOND)


def test_a_lost_revocation_is_asked_for_again() -> None:
    leases = granted(1)
    deadlines = Deadlines(leases, 0, 0)
    assert deadlines.due(SECOND) == [1]
    assert deadlines.due(2 * SECOND) == []
    assert deadlines.due(4 * SECOND) == [1]
    deadlines.forget(leases.find(1))
    assert deadlines.due(100 * SECOND) == []


def test_many_that_end_together_go_a_part_at_a_time_the_first_first() -> None:
    deadlines = Deadlines(granted(*[5] * MAX_REVOKED, 1), 0, 0)
    first = deadlines.due(5 * SECOND)
    assert (len(first), first[0]) == (MAX_REVOKED, MAX_REVOKED + 1)
    assert deadlines.due(5 * SECOND) == [MAX_REVOKED]


@pytest.mark.parametrize(
    ("number", "ttl", "error"), [(1, 5, LEASE_EXISTS), (2, MAX_TTL + 1, LEASE_TTL_TOO_LARGE)]
)
def test_what_cannot_be_granted_is_refused(number: int, ttl: int, error: Status) -> None:
    leases = granted(5)
    with pytest.raises(StatusError) as refused:
        leases.grant(number, ttl)
    assert refused.value.status == error


def test_a_key_moves_between_leases() -> None:
    leases = granted(5, 5)
    leases.move(b"a", 0, 1)
    leases.move(b"a", 1, 2)
    assert [lease.keys for lease in leases] == [set(), {b"a"}]
    leases.move(b"a", 2, 0)
    assert [lease.keys for lease in leases] == [set(), set()]
