"""How many connections there may be."""

from __future__ import annotations

from vard_http.net import Crowd


class Connection:
    """Notes whether it was closed."""

    def __init__(self) -> None:
        self.aborted = False

    def abort(self) -> None:
        self.aborted = True


def some(count: int) -> list[Connection]:
    return [Connection() for _ in range(count)]


def test_without_a_limit_everybody_is_let_in() -> None:
    everybody = Crowd()
    assert all(everybody.enter(one) for one in some(1000))


def test_beyond_the_limit_nobody_is_let_in_until_somebody_leaves() -> None:
    few, (first, second, third, fourth) = Crowd(2), some(4)
    assert few.enter(first)
    assert few.enter(second)
    assert not few.enter(third)
    few.leave(third)
    assert not few.enter(fourth)
    few.leave(first)
    assert few.enter(fourth)
    assert list(few) == [second, fourth]


def test_a_crowd_that_renews_itself_lets_the_oldest_go() -> None:
    few, connections = Crowd(2, renews=True), some(3)
    assert all(few.enter(one) for one in connections)
    assert [one.aborted for one in connections] == [True, False, False]
