"""How often `restore` adds --bump-revision."""

from hypothesis import given, strategies

from vard_http._backup.bump import MAX_MARGIN, sufficient_amount, total_bump

REVISIONS = strategies.integers(1, 1 << 40)
BILLION = 10**9


@given(REVISIONS, REVISIONS, REVISIONS)
def test_it_is_the_least_multiple_that_leaves_a_margin(revision, amount, highest):
    total = total_bump(revision, amount, highest)
    assert total >= amount
    assert total % amount == 0
    needed = highest + min(amount // 2, MAX_MARGIN)
    assert revision + total > needed
    assert total == amount or revision + total - amount <= needed


@given(REVISIONS, REVISIONS, REVISIONS)
def test_the_advised_amount_is_added_once(revision, amount, highest):
    advised = sufficient_amount(revision, amount, highest)
    assert total_bump(revision, advised, highest) == advised


@given(REVISIONS, strategies.integers(0, 9), strategies.integers(-(10**8), 10**8))
def test_writes_between_the_restores_of_two_members_change_nothing(revision, restores, writes):
    highest = revision + restores * BILLION + writes
    assert total_bump(revision, BILLION, highest) == (restores + 1) * BILLION
