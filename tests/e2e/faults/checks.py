"""Checks a campaign's history and returns verdicts. It needs no running cluster."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, Literal

from msgspec import Struct

from tests.e2e.faults.history import Event, Hold, Record, UniqueWrite, WatchLog
from tests.e2e.faults.register import step
from tests.harness.linearizability import Undecided, check

MAX_SEARCH_STATES: Final = 200_000
"""The linearizability search gives up after this many states for one key."""

RELEASES: Final = frozenset({"delete", "compareAndDelete", "expire"})

LONG_HOLDS: Final = "v3: no lock is lost within its TTL"


class Verdict(Struct, frozen=True):
    """Holds the outcome of one check."""

    name: str
    outcome: Literal["holds", "violated", "unknown"]
    detail: str


def verdict(name: str, violations: Sequence[str], passed: str) -> Verdict:
    """Returns a verdict that lists the first violations, or has the detail `passed`."""
    if not violations:
        return Verdict(name, "holds", passed)
    more = f" (and {len(violations) - 3} more)" if len(violations) > 3 else ""
    return Verdict(name, "violated", "; ".join(violations[:3]) + more)


def registers_linearizable(records: Sequence[Record], limit: int = MAX_SEARCH_STATES) -> Verdict:
    """Checks that each key behaves as a linearizable register (see register.py)."""
    name = "registers are linearizable"
    histories: dict[object, list[Record]] = {}
    for record in records:
        histories.setdefault(record.operation.key, []).append(record)
    undecided = []
    violations = []
    for key, history in histories.items():
        try:
            found = check([record.operation for record in history], None, step, limit)
        except Undecided:
            undecided.append(str(key))
            continue
        if found is not None:
            last = found.explained[-1] if found.explained else "nothing"
            violations.append(f"{key}: {found.stuck} cannot follow on {last}")
    if undecided and not violations:
        return Verdict(name, "unknown", f"too many orders of {', '.join(undecided)}")
    return verdict(name, violations, f"{len(records)} operations on {len(histories)} keys")


def acknowledged_writes_survive(
    writes: Sequence[UniqueWrite], found: Mapping[str, tuple[str, int]]
) -> Verdict:
    """Checks the unique writes against `found`, the final value and createdIndex of each key.

    Every acknowledged write must be present. No value may appear twice or without having been
    written. In-order keys must follow the real-time order of writes that did not overlap.
    """
    acknowledged = [write for write in writes if write.index]
    violations = [
        f"{write.key}={write.value} at {write.index} is {found.get(write.key)}"
        for write in acknowledged
        if found.get(write.key) != (write.value, write.index)
    ]
    values = [value for value, _ in found.values()]
    attempted = {write.value for write in writes}
    violations += [f"{value} was never written" for value in set(values) - attempted]
    violations += [f"{value} was written twice" for value in _repeated(values)]
    violations += _disordered([write for write in acknowledged if write.parent])
    return verdict(
        "no acknowledged write is lost",
        violations,
        f"{len(acknowledged)} acknowledged of {len(writes)}",
    )


def _repeated(values: Iterable[str]) -> list[str]:
    return [value for value, times in Counter(values).items() if times > 1]


def _disordered(posts: Sequence[UniqueWrite]) -> list[str]:
    """Returns the POSTs whose index is not above that of a POST that finished before them."""
    violations = []
    highest = 0
    done = 0
    by_return = sorted(posts, key=lambda write: write.returned or 0.0)
    for post in sorted(posts, key=lambda write: write.invoked):
        while done < len(posts) and (by_return[done].returned or 0.0) < post.invoked:
            highest = max(highest, by_return[done].index)
            done += 1
        if post.index <= highest:
            violations.append(f"{post.key} comes after {highest}, which was there before")
    return violations


def watches_complete(
    watched: Sequence[WatchLog], final: Sequence[Event], acknowledged: Mapping[int, str]
) -> Verdict:
    """Checks that all watchers received the same events, each once and in order.

    The expected events are those that any watcher saw, those in the final event history (`final`),
    and the `acknowledged` writes, which map indexes to keys.
    """
    violations: list[str] = []
    truth: dict[int, Event] = {event.index: event for event in final}
    for watch_log in watched:
        for event in watch_log.events:
            known = truth.setdefault(event.index, event)
            if known != event:
                violations.append(f"{watch_log.watcher} saw {event}, others {known}")
        for previous, following in pairwise(watch_log.events):
            if following.index <= previous.index:
                violations.append(
                    f"{watch_log.watcher} saw {following.index} after {previous.index}"
                )
    for watch_log in watched:
        violations += _missed(watch_log, truth, acknowledged)
    count = sum(len(watch_log.events) for watch_log in watched)
    gaps = sum(len(watch_log.gaps) for watch_log in watched)
    return verdict(
        "watches are complete and in order",
        violations,
        f"{count} events at {len(watched)} watchers, {gaps} times history was gone",
    )


def _missed(
    watch_log: WatchLog, truth: Mapping[int, Event], acknowledged: Mapping[int, str]
) -> list[str]:
    directory = "/" + watch_log.watcher.rpartition(" ")[2] + "/"
    keys = {index: event.key for index, event in truth.items()} | dict(acknowledged)
    seen = {event.index for event in watch_log.events}
    return [
        f"{watch_log.watcher} missed {index} of {key}"
        for index, key in sorted(keys.items())
        if key.startswith(directory)
        and watch_log.since <= index <= watch_log.reached
        and index not in seen
        and not any(first < index <= last for first, last in watch_log.gaps)
    ]


def lock_exclusive(
    holds: Sequence[Hold],
    events: Sequence[Event],
    *,
    clocks_agree: bool,
    gaps: Sequence[tuple[int, int]] = (),
) -> Verdict:
    """Checks that the lock never has two holders.

    There must be a release event between any two fencing tokens. If no clock was moved, no client
    may acquire the lock while the previous holder still believes that it holds it. `gaps` are the
    index ranges whose events were compacted before a watcher saw them.
    """
    violations: list[str] = []
    ordered = sorted(holds, key=lambda hold: hold.fence)
    ends = [event.index for event in events if event.action in RELEASES]
    first = min((event.index for event in events), default=0)
    for hold, later in pairwise(ordered):
        unseen = hold.fence < first or any(a < later.fence and hold.fence < b for a, b in gaps)
        if not unseen and not any(hold.fence < end < later.fence for end in ends):
            violations.append(
                f"{later.holder} at {later.fence} while {hold.holder} at {hold.fence} held it"
            )
        until = min(
            hold.expires,
            hold.released if hold.released is not None else hold.expires,
        )
        if clocks_agree and hold.acquired <= later.acquired < until:
            violations.append(
                f"{later.holder} from {later.acquired:.3f} s, {hold.holder} to {until:.3f} s"
            )
    how = "fences and times" if clocks_agree else "fences (clocks were moved)"
    return verdict("the lock is never held twice", violations, f"{len(holds)} holds, by {how}")


def long_holds_exclusive(locks: Mapping[str, Sequence[Hold]]) -> Verdict:
    """Checks that no lock is acquired within the TTL of its holder's last confirmed keepalive."""
    violations = [
        f"{lock}: {later.holder} from {later.acquired:.3f} s, {hold.holder} to {until:.3f} s"
        for lock, holds in locks.items()
        for hold, later in pairwise(sorted(holds, key=lambda hold: hold.fence))
        if later.acquired < (until := min(hold.expires, hold.released or hold.expires))
    ]
    return verdict(LONG_HOLDS, violations, f"{sum(map(len, locks.values()))} holds")


def hashes_agree(hashes: Mapping[str, tuple[int, int]]) -> Verdict:
    """Checks that all members have the same HashKV and compaction revision."""
    violations = [] if len(set(hashes.values())) == 1 else [f"{hashes}"]
    return verdict("v3: HashKV is equal", violations, f"{len(hashes)} members")


def replicas_agree(states: Mapping[str, Mapping[str, Any]]) -> Verdict:
    """Checks that all members have the same state digest."""
    digests = {(state["digest"], state["etcd_index"]) for state in states.values()}
    index = max((state["raft_index"] for state in states.values()), default=0)
    violations = [] if len(digests) == 1 else [f"{states}"]
    return verdict("replicas agree", violations, f"{len(states)} members at entry {index}")


def expect_none(name: str, oddities: Sequence[str], passed: str) -> Verdict:
    """Returns a verdict that holds only if `oddities` is empty."""
    return verdict(name, oddities, passed)
