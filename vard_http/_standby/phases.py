"""The phase changes of a takeover, as pure functions of the replicated state.

`fencing` is committed before the fence is raised, and `aborting` before it is removed. Only the
command `Promote` leads to `promoted`.
"""

from collections.abc import Collection
from typing import Final

import msgspec
from msgspec.structs import asdict, replace

from vard_http._statemachine.mvcc.standby.state import Phase, SourceMember, StandbyState

FENCED: Final = (Phase.FENCING, Phase.DRAINED)
"""These phases have a deadline, and can be aborted."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what the checks before a takeover have found. `StandbyState` explains the fields."""

    source_members: tuple[SourceMember, ...]
    fence_urls: tuple[str, ...]
    stop_urls: tuple[str, ...]
    live_urls: tuple[str, ...]
    sees_peer_ports: bool
    discards_v2: bool
    wait_ns: int


def next_state(
    state: StandbyState,
    *,
    to: Phase,
    only_from: Collection[Phase],
    now_ns: int,
    plan: Plan | None = None,
    revision: int = 0,
    reason: str = "",
) -> StandbyState:
    """Returns the state after a change to the phase `to`.

    Returns `state` itself if the change no longer applies to it. A takeover begins with a `plan`,
    is drained at a `revision`, and is aborted for a `reason`. Raises AssertionError for a change
    that is never allowed.
    """
    if state.phase not in only_from:
        return state
    match state.phase, to:
        case Phase.FOLLOWING, Phase.FENCING if state.is_paused or state.stop_reason:
            return state
        case Phase.FOLLOWING, Phase.FENCING if plan:
            begun = replace(state, attempt=state.attempt + 1, abort_reason="", **asdict(plan))
            return replace(begun, phase=to, deadline_ns=now_ns + plan.wait_ns)
        case Phase.FENCING, Phase.DRAINED if revision:
            deadline_ns = now_ns + state.wait_ns
            return replace(state, phase=to, drained_revision=revision, deadline_ns=deadline_ns)
        case Phase.FENCING | Phase.DRAINED, Phase.ABORTING if reason:
            return replace(state, phase=to, abort_reason=reason, deadline_ns=0)
        case Phase.ABORTING, Phase.FOLLOWING:
            return replace(state, phase=to, abort_reason=reason or state.abort_reason)
    raise AssertionError(f"a takeover cannot go from {state.phase} to {to} like this")


def is_overdue(state: StandbyState, now_ns: int, observed_ns: int) -> bool:
    """Returns whether a takeover has passed its deadline.

    `observed_ns` is how long this leader has known the deadline, since its clock may be slow. A
    takeover that version 0.8 has begun has no deadline.
    """
    has_deadline = state.phase in FENCED and state.wait_ns > 0
    return has_deadline and (now_ns >= state.deadline_ns or observed_ns >= state.wait_ns)
