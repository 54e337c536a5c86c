"""Tests that check, without a server, which request a v2 watcher sends after each response."""

from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from tests.harness.in_process.client_steps import (
    REFUSED,
    RESET,
    attempted_endpoints,
    error,
    event,
    make_response,
    open_long_poll,
    play,
    targets,
)
from vard_http.client import EventIndexCleared, Result, Resync, Unauthorized
from vard_http.client.model import Response
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Attempt, Listen, Outcome, Secondary, Step
from vard_http.client.watching import Item, Watcher

pytestmark = pytest.mark.ci

A, B = "http://a:1", "http://b:1"

CLEARED = error(401, 400, "the requested history has been cleared [1005/11]", 2004)
HEALTHY = make_response(200, {"id": "1"})
SAME_HISTORY = error(100, 404, "/k", 50)
"""The quorum read after a failover finds that the cluster has reached the watcher's index."""


def member_list(*urls):
    members = [{"id": "1", "name": "", "peerURLs": [], "clientURLs": [url]} for url in urls]
    return make_response(200, {"members": members})


DIRECT = member_list(A, B)


def watch(**options: Any) -> Watcher:
    """Returns a watcher of /k on two members that starts after index 10."""
    return Watcher(Endpoints([A, B]), "k", **{"after_index": 10, **options})


def follow(watcher: Watcher, *outcomes: Outcome) -> tuple[Item, list[Step]]:
    return play(watcher.next(), *outcomes)


def wait_index(step: Step) -> int:
    assert isinstance(step, Attempt)
    query = parse_qs(urlsplit(step.request.target).query)
    assert query["wait"] == ["true"]
    return int(query["waitIndex"][0])


def test_a_watch_starts_after_the_committed_index() -> None:
    watcher = watch(after_index=None)
    _, steps = play(watcher.start(), make_response(200, {"action": "get", "node": {}}, 12))
    assert targets(steps) == ["/v2/keys/k?quorum=true"]
    assert watcher.after == 12


def test_a_watch_starts_although_the_key_does_not_exist() -> None:
    watcher = watch(after_index=None)
    play(watcher.start(), error(100, 404, "/k", 12))
    assert watcher.after == 12


def test_starting_at_a_given_index_sends_no_request() -> None:
    play(watch().start())


def test_each_poll_starts_after_the_last_event() -> None:
    watcher = watch(recursive=True)
    first, before = follow(watcher, event(14, "/k/a"))
    _, after = follow(watcher, event(15, "/k/a"))
    assert isinstance(first, Result)
    assert (wait_index(before[0]), wait_index(after[0])) == (11, 15)
    assert "recursive=true" in targets(before)[0]


@pytest.mark.parametrize(
    ("watched", "changed", "action", "delivered"),
    [
        ("/k", "/k", "set", True),
        ("/k", "/k/a/b", "set", True),
        ("/k", "/k/_h", "set", False),
        ("/k", "/k/_h/a", "set", False),
        ("/_h", "/_h/a", "set", True),
        ("/", "/a", "set", True),
        ("/", "/_h/a", "set", False),
        ("/p/q", "/p", "delete", True),
        ("/p/q", "/p", "expire", True),
        ("/px", "/p", "delete", False),
    ],
)
def test_events_from_history_are_filtered_like_live_ones(
    watched: str, changed: str, action: str, delivered: bool
) -> None:
    watcher = Watcher(Endpoints([A, B]), watched, recursive=True, after_index=10)
    item, _ = play(watcher.poll(1.0), event(12, changed, action))
    assert (item is not None) is delivered
    assert watcher.after == 12


@pytest.mark.parametrize(
    ("broken", "members"),
    [
        ([RESET], [A, B]),
        ([REFUSED], [A, B]),
        ([REFUSED, SAME_HISTORY, RESET, REFUSED], [A, B, B]),
        ([error(300, 500, "etcdserver: too many watchers")], [A, B]),
        ([Response(502, {}, b"")], [A, B]),
        ([open_long_poll(50), HEALTHY, DIRECT, RESET], [A, B]),
    ],
    ids=["reset", "refused", "repeatedly", "too many watchers", "bad gateway", "reset later"],
)
def test_a_broken_poll_fails_over(broken: list[Outcome], members: list[str]) -> None:
    _, steps = follow(watch(), *broken, SAME_HISTORY, event(60))
    polls = [step for step in steps if isinstance(step, Attempt) and "wait" in step.request.target]
    assert attempted_endpoints(list(polls)) == members
    assert {wait_index(step) for step in polls} == {11}


def test_a_redirect_is_followed() -> None:
    moved = make_response(307, None, location=f"{B}/v2/keys/k?wait=true&waitIndex=11")
    _, steps = follow(watch(), moved, event(60))
    assert attempted_endpoints(steps) == [A, B]
    assert [wait_index(step) for step in steps] == [11, 11]


def test_a_complete_empty_response_advances_the_index() -> None:
    """The server has searched its history and found nothing up to X-Etcd-Index."""
    _, steps = follow(watch(), make_response(200, None, 40), SAME_HISTORY, event(60))
    assert [wait_index(step) for step in steps[::2]] == [11, 41]


def test_an_empty_response_without_framing_does_not_advance_the_index() -> None:
    unframed = Response(200, {"x-etcd-index": "40"}, b"")
    _, steps = follow(watch(), unframed, SAME_HISTORY, event(60))
    assert [wait_index(step) for step in steps[::2]] == [11, 11]


def test_a_quiet_poll_stays_open_while_its_member_is_healthy() -> None:
    item, steps = follow(
        watch(), open_long_poll(50), HEALTHY, DIRECT, open_long_poll(50), HEALTHY, event(60)
    )
    assert isinstance(item, Result)
    assert [type(step) for step in steps] == [Attempt, Attempt, Attempt, Listen, Attempt, Listen]
    assert targets(steps)[1] == "/v2/members/leader"


def test_the_poll_after_an_event_is_a_new_one() -> None:
    watcher = watch()
    follow(watcher, open_long_poll(50), HEALTHY, DIRECT, event(60))
    _, steps = follow(watcher, event(61))
    assert wait_index(steps[0]) == 61


@pytest.mark.parametrize(
    "leader_check", [RESET, REFUSED, make_response(503, {"message": "During election"})], ids=str
)
def test_a_watch_fails_over_from_a_member_that_hangs_or_has_no_leader(
    leader_check: Outcome,
) -> None:
    _, steps = follow(watch(), open_long_poll(50), leader_check, SAME_HISTORY, event(60))
    assert attempted_endpoints(steps) == [A, A, B, B]
    assert wait_index(steps[3]) == 11


@pytest.mark.parametrize("code", [401, 400])
def test_a_gap_yields_the_current_state(code: int) -> None:
    node = {"key": "/k", "dir": True, "nodes": [{"key": "/k/a", "value": "1"}]}
    state = make_response(200, {"action": "get", "node": node}, 2005)
    watcher = watch(recursive=True)
    item, steps = follow(watcher, error(code, 400, "cleared", 2004), state)
    assert isinstance(item, Resync)
    assert (item.lost_from, item.etcd_index) == (11, 2005)
    assert item.node is not None
    assert [leaf.key for leaf in item.node.leaves()] == ["/k/a"]
    assert targets(steps)[1] == "/v2/keys/k?quorum=true&recursive=true"
    _, steps = follow(watcher, event(2009))
    assert wait_index(steps[0]) == 2006


def test_a_resync_reports_a_deleted_key() -> None:
    item, _ = follow(watch(), CLEARED, error(100, 404, "/k", 2005))
    assert item == Resync(None, 2005, 11)


def test_a_gap_is_raised_if_that_was_chosen() -> None:
    with pytest.raises(EventIndexCleared):
        follow(watch(on_gap="raise"), CLEARED)


def test_a_resync_is_retried_after_an_outage() -> None:
    state = error(100, 404, "/k", 2005)
    item, _ = follow(watch(), CLEARED, REFUSED, REFUSED, state)
    assert item == Resync(None, 2005, 11)


def test_another_cluster_at_the_same_address_is_a_gap() -> None:
    watcher = watch()
    follow(
        watcher,
        make_response(200, {"action": "set", "node": {"modifiedIndex": 11}}, x_etcd_cluster_id="1"),
    )
    other = make_response(
        200, {"action": "set", "node": {"modifiedIndex": 12}}, x_etcd_cluster_id="2"
    )
    item, _ = follow(watcher, other, error(100, 404, "/k", 3))
    assert item == Resync(None, 3, 12)


def test_another_cluster_is_noticed_though_it_is_quiet() -> None:
    watcher = watch(after_index=None)
    play(
        watcher.start(),
        make_response(200, {"action": "get", "node": {}}, 12, x_etcd_cluster_id="1"),
    )
    item, _ = follow(watcher, open_long_poll(50, x_etcd_cluster_id="2"), error(100, 404, "/k", 50))
    assert item == Resync(None, 50, 13)


def test_an_event_with_an_already_delivered_index_is_a_gap() -> None:
    item, _ = follow(watch(), event(10), error(100, 404, "/k", 10))
    assert item == Resync(None, 10, 11)


def test_a_cluster_that_lost_its_data_is_a_gap() -> None:
    missing = error(100, 404, "/k", 4)
    item, _ = follow(watch(), open_long_poll(4), missing, missing)
    assert item == Resync(None, 4, 11)


def test_a_cluster_that_lost_its_data_is_noticed_before_it_reaches_the_index():
    missing = error(100, 404, "/k", 4)
    item, _ = follow(watch(), RESET, missing, missing)
    assert item == Resync(None, 4, 11)


@pytest.mark.parametrize(
    ("urls", "has_probe_watch"),
    [((A, B), False), (("http://c:1",), False), ((A, A), True), ((B, "http://c:1"), True)],
)
def test_only_an_endpoint_that_may_be_a_balancer_gets_a_probe_watch(urls, has_probe_watch):
    watcher = watch()
    play(watcher.poll(10), open_long_poll(50), HEALTHY, member_list(*urls))
    probe = [SAME_HISTORY, open_long_poll(50)] if has_probe_watch else []
    _, steps = play(watcher.poll(1), open_long_poll(50), *probe)
    assert isinstance(steps[-1], Secondary) is has_probe_watch


def test_a_failover_does_not_list_a_watched_directory():
    _, steps = follow(watch(recursive=True), RESET, SAME_HISTORY, event(60))
    assert targets(steps)[1] == "/v2/keys/k/_?quorum=true"


def test_a_member_that_lags_is_waited_for() -> None:
    """The watcher checks only once whether the cluster has reached its index."""
    newer = error(100, 404, "/k", 12)
    item, steps = follow(
        watch(), open_long_poll(4), newer, HEALTHY, DIRECT, open_long_poll(4), HEALTHY, event(13)
    )
    assert isinstance(item, Result)
    assert isinstance(steps[-1], Listen)


def test_a_server_error_is_raised() -> None:
    with pytest.raises(Unauthorized):
        follow(watch(), error(110, 401), error(110, 401))  # The second is for the key with a slash.


@pytest.mark.parametrize("wrong", [{"on_gap": "skip"}, {"after_index": -1}])
def test_invalid_options_are_rejected(wrong: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(wrong))):
        watch(**wrong)
