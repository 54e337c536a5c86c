"""Tests of granting leases, attaching keys, and the leader's tracking of expiry."""

import pytest

from vard_http._statemachine.mvcc.errors import (
    LEASE_EXISTS,
    LEASE_TTL_TOO_LARGE,
    Status,
    StatusError,
)
from vard_http._statemachine.mvcc.lease.lease_expiry import (
    MAX_EXAMINED_PER_CHECK,
    MAX_REVOKED_PER_CHECK,
    Deadlines,
    LeaseClock,
)
from vard_http._statemachine.mvcc.lease.leases import MAX_TTL_SECONDS, Leases

SECOND = 1_000_000_000  # in nanoseconds


def granted(*ttls: int) -> Leases:
    """Returns leases with these TTLs and the IDs 1, 2, and so on."""
    leases = Leases()
    for number, ttl in enumerate(ttls, 1):
        leases.grant(number, ttl)
    return leases


def test_a_new_leader_gives_every_lease_its_full_ttl() -> None:
    leases = granted(10, 20)
    deadlines = Deadlines(leases, 100 * SECOND, SECOND)
    assert [deadlines.remaining(lease, 100 * SECOND) for lease in leases] == [11, 21]
    assert deadlines.due(111 * SECOND - 1) == []
    assert deadlines.due(111 * SECOND) == [1]
    assert deadlines.due(121 * SECOND) == [2]


def test_a_renewal_moves_the_deadline_either_way() -> None:
    leases = granted(10, 10)
    deadlines = Deadlines(leases, 0, 5 * SECOND)
    deadlines.renew(leases.find(1), 9 * SECOND)
    deadlines.renew(leases.find(2), SECOND)
    assert deadlines.due(11 * SECOND) == [2]
    deadlines.forget(leases.find(2))
    assert deadlines.due(18 * SECOND) == []
    assert deadlines.due(19 * SECOND) == [1]
    assert deadlines.remaining(leases.find(1), 25 * SECOND) == 0


def test_a_lease_is_due_again_only_if_its_revocation_failed() -> None:
    leases = granted(1)
    deadlines = Deadlines(leases, 0, 0)
    assert deadlines.due(SECOND) == [1]
    assert deadlines.due(100 * SECOND) == []
    deadlines.requeue(leases.find(1))
    assert deadlines.due(100 * SECOND) == [1]
    deadlines.requeue(leases.find(1))
    deadlines.forget(leases.find(1))
    assert deadlines.due(100 * SECOND) == []


def test_a_check_examines_a_bounded_number_of_deadlines() -> None:
    leases = granted(*[1] * MAX_EXAMINED_PER_CHECK, 2)
    deadlines = Deadlines(leases, 0, 0)
    for number in range(1, MAX_EXAMINED_PER_CHECK + 1):
        deadlines.renew(leases.find(number), 10 * SECOND)
    assert deadlines.due(10 * SECOND) == []
    assert deadlines.due(10 * SECOND) == [MAX_EXAMINED_PER_CHECK + 1]


def test_renewals_and_revocations_do_not_grow_the_heap() -> None:
    leases = granted(MAX_TTL_SECONDS)
    deadlines = Deadlines(leases, 0, 0)
    for number in range(2, 10 * MAX_REVOKED_PER_CHECK):
        deadlines.renew(leases.find(1), number)
        lease = leases.grant(number, MAX_TTL_SECONDS)
        deadlines.renew(lease, number)
        deadlines.forget(lease)
    assert len(deadlines._heap) < 2 * MAX_REVOKED_PER_CHECK


def test_the_lease_clock_stops_during_a_stall_and_expires_nothing_right_after_it() -> None:
    clock = LeaseClock(1000, max_step=50)
    assert clock.advance(1030) == 30
    assert [clock.read(now) for now in (1040, 1080, 9000)] == [40, 80, 80]
    assert clock.advance(9000) == 30
    assert clock.advance(9010) == 90


def test_the_lease_clock_follows_repeated_slow_rounds_only_while_they_last() -> None:
    clock = LeaseClock(0, max_step=50, max_slow_step=300)
    for now in (80, 160, 320, 400):
        clock.advance(now)
    assert clock.read(400) == 370
    for now in range(425, 1001, 25):
        clock.advance(now)
    assert clock.read(9000) == 1020


def test_many_expired_leases_are_returned_in_batches_earliest_first() -> None:
    deadlines = Deadlines(granted(*[5] * MAX_REVOKED_PER_CHECK, 1), 0, 0)
    first = deadlines.due(5 * SECOND)
    assert (len(first), first[0]) == (MAX_REVOKED_PER_CHECK, MAX_REVOKED_PER_CHECK + 1)
    assert deadlines.due(5 * SECOND) == [MAX_REVOKED_PER_CHECK]


@pytest.mark.parametrize(
    ("number", "ttl", "error"),
    [(1, 5, LEASE_EXISTS), (2, MAX_TTL_SECONDS + 1, LEASE_TTL_TOO_LARGE)],
)
def test_a_duplicate_id_or_an_excessive_ttl_is_rejected(
    number: int, ttl: int, error: Status
) -> None:
    leases = granted(5)
    with pytest.raises(StatusError) as raised:
        leases.grant(number, ttl)
    assert raised.value.status == error


def test_a_key_moves_between_leases() -> None:
    leases = granted(5, 5)
    leases.move(b"a", 0, 1)
    leases.move(b"a", 1, 2)
    assert [lease.keys for lease in leases] == [set(), {b"a"}]
    leases.move(b"a", 2, 0)
    assert [lease.keys for lease in leases] == [set(), set()]
