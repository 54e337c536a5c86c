"""How many connections there may be."""

from __future__ import annotations

from vard_http.net import ConnectionLimiter


class Connection:
    """Notes whether it was closed."""

    def __init__(self) -> None:
        self.aborted = False

    def abort(self) -> None:
        self.aborted = True


def some(count: int) -> list[Connection]:
    return [Connection() for _ in range(count)]


def test_without_a_limit_everybody_is_let_in() -> None:
    everybody = ConnectionLimiter()
    assert all(everybody.admit(one) for one in some(1000))


def test_beyond_the_limit_nobody_is_let_in_until_somebody_leaves() -> None:
    few, (first, second, third, fourth) = ConnectionLimiter(2), some(4)
    assert few.admit(first)
    assert few.admit(second)
    assert not few.admit(third)
    few.remove(third)
    assert not few.admit(fourth)
    few.remove(first)
    assert few.admit(fourth)
    assert list(few) == [second, fourth]


def test_a_crowd_that_renews_itself_lets_the_oldest_go() -> None:
    few, connections = ConnectionLimiter(2, evict_oldest=True), some(3)
    assert all(few.admit(one) for one in connections)
    assert [one.aborted for one in connections] == [True, False, False]
