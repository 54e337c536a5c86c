import itertools

import pytest

from vard_http._standby.phases import Plan, is_overdue, next_state
from vard_http._statemachine.mvcc.standby.state import Phase, StandbyState

PLAN = Plan(
    source_members=(),
    fence_urls=("a",),
    stop_urls=("a",),
    live_urls=("a",),
    sees_peer_ports=True,
    discards_v2=False,
    wait_ns=10,
)

ALLOWED = {
    (Phase.FOLLOWING, Phase.FENCING),
    (Phase.FENCING, Phase.DRAINED),
    (Phase.FENCING, Phase.ABORTING),
    (Phase.DRAINED, Phase.ABORTING),
    (Phase.ABORTING, Phase.FOLLOWING),
}


def move(state, to, now_ns=0, only_from=tuple(Phase)):
    details = {"plan": PLAN, "revision": 7, "reason": "why"}
    return next_state(state, to=to, only_from=only_from, now_ns=now_ns, **details)


def test_only_the_steps_of_a_takeover_are_possible():
    for old, new in itertools.product(Phase, Phase):
        state = StandbyState(phase=old)
        assert move(state, new, only_from=set(Phase) - {old}) is state
        if (old, new) in ALLOWED:
            assert move(state, new).phase is new
        else:
            with pytest.raises(AssertionError):
                move(state, new)


@pytest.mark.parametrize("state", [StandbyState(is_paused=True), StandbyState(stop_reason="x")])
def test_a_standby_that_does_not_follow_sets_no_fence(state):
    assert move(state, Phase.FENCING) is state


def test_each_attempt_has_a_new_number_and_forgets_the_last_abort():
    state = move(StandbyState(attempt=3, abort_reason="earlier"), Phase.FENCING)
    assert (state.attempt, state.abort_reason, state.fence_urls) == (4, "", ("a",))


def test_the_drain_and_the_stop_each_have_a_deadline():
    fencing = move(StandbyState(), Phase.FENCING, now_ns=100)
    drained = move(fencing, Phase.DRAINED, now_ns=105)
    assert [is_overdue(fencing, now_ns, 0) for now_ns in (109, 110)] == [False, True]
    assert [is_overdue(drained, now_ns, 0) for now_ns in (114, 115)] == [False, True]
    assert not is_overdue(move(drained, Phase.ABORTING), 1000, 1000)


def test_a_slow_clock_does_not_extend_the_deadline():
    assert is_overdue(move(StandbyState(), Phase.FENCING, now_ns=1000), now_ns=0, observed_ns=10)
