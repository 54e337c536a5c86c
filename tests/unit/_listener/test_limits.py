"""Tests the limit on the number of connections."""

from tests.unit._listener.support import fake_connections
from vard_http._listener import ConnectionLimiter


def test_without_a_limit_all_connections_are_admitted() -> None:
    limiter = ConnectionLimiter()
    assert all(limiter.admit(connection) for connection in fake_connections(1000))


def test_at_the_limit_connections_are_rejected_until_one_closes() -> None:
    limiter = ConnectionLimiter(2)
    (first, second, third, fourth) = fake_connections(4)
    assert limiter.admit(first)
    assert limiter.admit(second)
    assert not limiter.admit(third)
    limiter.remove(third)
    assert not limiter.admit(fourth)
    limiter.remove(first)
    assert limiter.admit(fourth)
    assert list(limiter) == [second, fourth]


def test_evict_oldest_aborts_the_oldest_connection() -> None:
    limiter = ConnectionLimiter(2, evict_oldest=True)
    connections = fake_connections(3)
    assert all(limiter.admit(connection) for connection in connections)
    assert [connection.aborted for connection in connections] == [True, False, False]
