"""Tests that show that each campaign check accepts valid histories and reports invalid ones."""

from collections.abc import Sequence

import pytest

from tests.e2e.faults.checks import (
    Verdict,
    acknowledged_writes_survive,
    expect_none,
    hashes_agree,
    lock_exclusive,
    long_holds_exclusive,
    registers_linearizable,
    replicas_agree,
    watches_complete,
)
from tests.e2e.faults.history import Event, Hold, Record, UniqueWrite, WatchLog
from tests.e2e.faults.register import Kind, Request, Result, State
from tests.e2e.faults.v3 import revisions
from tests.harness.clients.v3 import to_base64
from tests.harness.linearizability import Operation

pytestmark = pytest.mark.ci


def op(
    invoked: float, returned: float | None, request: Request, result: Result | None = None
) -> Record:
    return Record("r0", "n1", Operation("k", invoked, returned, request, result))


def put(at: float, value: str, index: int, before: State = None) -> Record:
    return op(at, at + 1, Request("put", value), Result(index=index, before=before))


def lost_put(at: float, value: str) -> Record:
    return op(at, None, Request("put", value))


def read(at: float, value: str, index: int) -> Record:
    return op(at, at + 1, Request("read"), Result(before=(value, index)))


def absent(at: float) -> Record:
    return op(at, at + 1, Request("read"), Result(code=100))


def swap(at: float, kind: Kind, expected: str, expected_index: int, result: Result) -> Record:
    return op(at, at + 1, Request(kind, "new", expected, expected_index), result)


VALID = {
    "writes and reads": [absent(0), put(2, "a", 5), read(4, "a", 5), put(6, "b", 7, ("a", 5))],
    "an unanswered write is read later": [put(0, "a", 5), lost_put(2, "b"), read(9, "b", 6)],
    "an unanswered write is never read": [put(0, "a", 5), lost_put(2, "b"), read(9, "a", 5)],
    "a swap finds what it expects": [
        put(0, "a", 5),
        swap(2, "cas_value", "a", 5, Result(index=6, before=("a", 5))),
        swap(4, "cas_index", "new", 6, Result(index=7, before=("new", 6))),
    ],
    "a failed comparison reports the actual value": [
        put(0, "a", 5),
        swap(2, "cas_value", "z", 4, Result(101, actual="a")),
        swap(4, "cas_index", "z", 4, Result(101, actual="5")),
    ],
    "deleted": [
        put(0, "a", 5),
        op(2, 3, Request("delete"), Result(index=6, before=("a", 5))),
        op(4, 5, Request("delete"), Result(100)),
        op(6, 7, Request("create", "b"), Result(index=8)),
    ],
}

INVALID = {
    "a stale read": [put(0, "a", 5), put(2, "b", 6, ("a", 5)), read(4, "a", 5)],
    "a lost write": [put(0, "a", 5), absent(2)],
    "a value at another index": [put(0, "a", 5), read(2, "a", 6)],
    "prevNode is not what was there": [put(0, "a", 5), put(2, "b", 6, None)],
    "the index goes back": [put(0, "a", 5), put(2, "b", 4, ("a", 5))],
    "a swap of what is gone": [
        put(0, "a", 5),
        put(2, "b", 6, ("a", 5)),
        swap(4, "cas_value", "a", 5, Result(index=7, before=("a", 5))),
    ],
    "a swap by another index": [
        put(0, "a", 5),
        swap(2, "cas_index", "a", 4, Result(index=6, before=("a", 5))),
    ],
    "a comparison that fails with what it expects": [
        put(0, "a", 5),
        swap(2, "cas_value", "a", 5, Result(101, actual="a")),
    ],
    "two swaps of one value": [
        put(0, "a", 5),
        swap(2, "cas_value", "a", 5, Result(index=6, before=("a", 5))),
        swap(2, "cas_value", "a", 5, Result(index=7, before=("a", 5))),
    ],
    "created over what is there": [put(0, "a", 5), op(2, 3, Request("create", "b"), Result())],
    "nothing to delete, though there is": [
        put(0, "a", 5),
        op(2, 3, Request("delete"), Result(100)),
    ],
    "an unanswered write is undone": [
        put(0, "a", 5),
        lost_put(2, "b"),
        read(4, "b", 6),
        read(6, "a", 5),
    ],
}


@pytest.mark.parametrize("name", VALID)
def test_a_valid_register_history_holds(name: str) -> None:
    assert registers_linearizable(VALID[name]).outcome == "holds"


@pytest.mark.parametrize("name", INVALID)
def test_an_invalid_register_history_is_reported(name: str) -> None:
    assert registers_linearizable(INVALID[name]).outcome == "violated"


def test_a_search_over_the_limit_is_undecided() -> None:
    assert registers_linearizable(VALID["writes and reads"], limit=1).outcome == "unknown"


def unique_write(number: int, at: float, *, parent: str = "") -> UniqueWrite:
    return UniqueWrite(f"/k/{number}", f"v{number}", at, at + 1, number, parent)


@pytest.mark.parametrize(
    ("found", "outcome"),
    [
        ({"/k/1": ("v1", 1), "/k/2": ("v2", 2)}, "holds"),
        ({"/k/1": ("v1", 1), "/k/2": ("v2", 2), "/k/9": ("v9", 3)}, "holds"),
        ({"/k/1": ("v1", 1)}, "violated"),
        ({"/k/1": ("v1", 1), "/k/2": ("v1", 2)}, "violated"),
        ({"/k/1": ("v1", 1), "/k/2": ("v2", 3)}, "violated"),
        ({"/k/1": ("v1", 1), "/k/2": ("v2", 2), "/k/3": ("v2", 3)}, "violated"),
        ({"/k/1": ("v1", 1), "/k/2": ("v2", 2), "/k/3": ("nobody's", 3)}, "violated"),
    ],
)
def test_acknowledged_writes_are_there_once(
    found: dict[str, tuple[str, int]], outcome: str
) -> None:
    writes = [unique_write(1, 0), unique_write(2, 2), UniqueWrite("/k/9", "v9", 3, None)]
    assert acknowledged_writes_survive(writes, found).outcome == outcome


@pytest.mark.parametrize(("second", "outcome"), [(0.5, "holds"), (2.0, "violated")])
def test_in_order_keys_follow_real_time(second: float, outcome: str) -> None:
    writes = [unique_write(2, 0, parent="/k"), unique_write(1, second, parent="/k")]
    found = {write.key: (write.value, write.index) for write in writes}
    assert acknowledged_writes_survive(writes, found).outcome == outcome


def event(index: int, key: str = "/d/a", action: str = "set") -> Event:
    return Event(index, action, key, f"v{index}")


def watcher(*indexes: int, gaps: Sequence[tuple[int, int]] = (), key: str = "/d/a") -> WatchLog:
    events = [event(index, key) for index in indexes]
    return WatchLog("w d", 1, events, list(gaps), reached=max(indexes))


@pytest.mark.parametrize(
    ("watched", "acknowledged", "outcome"),
    [
        ([watcher(1, 2, 4), watcher(1, 2)], {4: "/d/a"}, "holds"),
        ([watcher(1, 4, gaps=[(1, 3)]), watcher(1, 2, 4)], {}, "holds"),
        ([watcher(1, 4), watcher(1, 2, 4)], {}, "violated"),
        ([watcher(1, 4)], {3: "/d/b"}, "violated"),
        ([watcher(1, 4)], {3: "/elsewhere/b"}, "holds"),
        ([watcher(1, 2, 2)], {}, "violated"),
        ([watcher(2, 1)], {}, "violated"),
        ([watcher(1, 3), watcher(1, 3, key="/d/b")], {}, "violated"),
    ],
)
def test_watchers_see_everything_once_and_in_order(
    watched: list[WatchLog], acknowledged: dict[int, str], outcome: str
) -> None:
    assert watches_complete(watched, [], acknowledged).outcome == outcome


def test_a_v3_revision_must_arrive_in_one_response() -> None:
    first, second = (
        {"kv": {"key": to_base64(f"/v3/{name}"), "mod_revision": "7"}, "type": "DELETE"}
        for name in "ab"
    )
    for responses, outcome in (
        ([[first, second]], "holds"),
        ([[first], [second]], "violated"),
        ([[first]], "violated"),
    ):
        events = [event for response in responses for event in revisions(response)]
        final = list(revisions([first, second]))
        assert watches_complete([WatchLog("w v3", 1, events)], final, {}).outcome == outcome


def test_an_event_known_only_from_the_final_history_counts_as_missed() -> None:
    assert watches_complete([watcher(1, 3)], [event(2)], {}).outcome == "violated"


FIRST = Hold("a", fence=5, acquired=1.0, expires=3.0)
RELEASED = Hold("a", fence=5, acquired=1.0, expires=3.0, released=1.5)


@pytest.mark.parametrize(
    ("holds", "events", "outcome"),
    [
        ([RELEASED, Hold("b", 7, 1.6, 4.0)], [event(5), event(6, action="delete")], "holds"),
        ([FIRST, Hold("b", 7, 3.1, 5.0)], [event(5), event(6, action="expire")], "holds"),
        ([FIRST, Hold("b", 7, 2.0, 5.0)], [event(5), event(6, action="expire")], "violated"),
        ([RELEASED, Hold("b", 7, 1.6, 4.0)], [event(5), event(7)], "violated"),
    ],
)
def test_a_lock_has_one_holder(holds: list[Hold], events: list[Event], outcome: str) -> None:
    assert lock_exclusive(holds, events, clocks_agree=True).outcome == outcome


def test_only_fencing_tokens_are_checked_if_clocks_were_moved() -> None:
    holds = [FIRST, Hold("b", 7, 2.0, 5.0)]
    events = [event(5), event(6, action="expire")]
    assert lock_exclusive(holds, events, clocks_agree=False).outcome == "holds"


@pytest.mark.parametrize(("other", "outcome"), [("x", "holds"), ("y", "violated")])
def test_replicas_have_one_digest(other: str, outcome: str) -> None:
    states = {
        "n1": {"digest": "x", "etcd_index": 9, "raft_index": 12},
        "n2": {"digest": other, "etcd_index": 9, "raft_index": 12},
    }
    assert replicas_agree(states).outcome == outcome


@pytest.mark.parametrize(("gap", "outcome"), [((5, 7), "holds"), ((7, 9), "violated")])
def test_a_release_may_be_missing_only_where_events_were_compacted(gap, outcome) -> None:
    holds = [FIRST, Hold("b", 7, 20.0, 25.0)]
    assert lock_exclusive(holds, [event(5)], clocks_agree=True, gaps=[gap]).outcome == outcome


@pytest.mark.parametrize(
    ("first", "outcome"),
    [
        (Hold("a", 5, 0.0, 3.0), "holds"),
        (Hold("a", 5, 0.0, 9.0), "violated"),
        (Hold("a", 5, 0.0, 9.0, released=3.0), "holds"),
    ],
)
def test_a_long_hold_lasts_until_its_last_confirmed_ttl(first, outcome) -> None:
    locks = {"n1": [Hold("b", 7, 4.0, 7.0), first], "n2": [Hold("c", 6, 0.0, 9.0)]}
    assert long_holds_exclusive(locks).outcome == outcome


@pytest.mark.parametrize(("other", "outcome"), [((1, 5), "holds"), ((2, 5), "violated")])
def test_members_have_one_hash(other, outcome) -> None:
    assert hashes_agree({"n1": (1, 5), "n2": other}).outcome == outcome


def test_expect_none_reports_any_item() -> None:
    assert expect_none("deaths", [], "none") == Verdict("deaths", "holds", "none")
    assert expect_none("deaths", ["n1"], "none") == Verdict("deaths", "violated", "n1")
