"""Tests that check, without a server, on which member and at which revision a v3 watch resumes."""

import json
from dataclasses import replace

import pytest

from tests.e2e.client.v3.responses import event, revision_response, watch_response
from tests.harness.in_process.client_steps import (
    REFUSED,
    RESET,
    attempted_endpoints,
    make_response,
    play,
)
from vard_http.client.model import Response
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Attempt, Open, Outcome, Step
from vard_http.client.v3 import Compacted, Refused
from vard_http.client.v3.messages import Api, to_base64
from vard_http.client.v3.watching import Watcher

pytestmark = pytest.mark.ci

A, B = "http://a:1", "http://b:1"
SILENCE = Open(Response(200, {}, b""))
"""A watch stream that stays open and delivers nothing."""
REACHED = revision_response(40)
"""The read after a failover finds that the cluster has reached the watcher's revision."""


def range_response(*revisions, cluster_id=None):
    """Returns the response of a cluster at revision 40, with `k` at each of `revisions`."""
    kvs = [{"key": to_base64(b"k"), "mod_revision": str(revision)} for revision in revisions]
    return make_response(200, {"header": {"revision": "40", "cluster_id": cluster_id}, "kvs": kvs})


COMPACTED = make_response(400, {"code": 11, "message": "required revision has been compacted"})


def watch() -> Watcher:
    """Returns a watcher that has delivered everything up to revision 10."""
    return Watcher(Api(Endpoints([A, B]), None), "k", prefix=False, revision=11)


def start_revisions(steps: list[Step]) -> list[int]:
    """Returns the start revision of each watch request."""
    bodies = [json.loads(each.request.body or b"") for each in steps if isinstance(each, Attempt)]
    return [body["create_request"]["start_revision"] for body in bodies if "create_request" in body]


@pytest.mark.parametrize(
    ("outcomes", "endpoints", "revisions"),
    [
        ([watch_response(created=True), event(12)], [A], [11]),
        ([REFUSED, REACHED, event(12)], [A, B, B], [11, 11]),
        ([watch_response(created=True), RESET, REACHED, event(12)], [A, B, B], [11, 11]),
        (
            [watch_response(header={"revision": "40"}), RESET, REACHED, event(50)],
            [A, B, B],
            [11, 41],
        ),
        ([SILENCE, revision_response(12), event(12)], [A, A], [11]),
        ([SILENCE, REFUSED, REACHED, event(12)], [A, A, B, B], [11, 11]),
    ],
    ids=["event", "refused", "reset", "progress", "silent", "silent and cut off"],
)
def test_the_endpoint_and_revision_at_which_a_watch_resumes(
    outcomes: list[Outcome], endpoints: list[str], revisions: list[int]
) -> None:
    _, steps = play(watch().next(), *outcomes)
    assert attempted_endpoints(steps) == endpoints
    assert start_revisions(steps) == revisions


def test_a_watch_resumes_after_its_last_event() -> None:
    watcher = watch()
    play(watcher.next(), event(12))
    _, steps = play(watcher.next(), RESET, REACHED, range_response(12), event(13))
    assert start_revisions(steps) == [13]


@pytest.mark.parametrize(
    ("cluster_id", "last_put", "resumes"),
    [
        pytest.param("1", range_response(12), True, id="the same cluster"),
        pytest.param("2", range_response(12), True, id="a standby has taken over"),
        pytest.param("1", range_response(7), False, id="founded again with the same flags"),
        pytest.param("2", range_response(), False, id="another cluster"),
        pytest.param("1", COMPACTED, True, id="the same ID, and nothing to compare"),
        pytest.param("2", COMPACTED, False, id="another ID, and nothing to compare"),
    ],
)
def test_a_watch_resumes_only_on_the_same_history(cluster_id, last_put, resumes):
    watcher = watch()
    play(watcher.next(), watch_response(created=True, header={"cluster_id": "1"}), event(12))
    failover = (RESET, range_response(cluster_id=cluster_id), last_put)
    if resumes:
        assert play(watcher.next(), *failover, event(13))[0].kv.revision == 13
        return
    with pytest.raises(Compacted):
        play(watcher.next(), *failover)
    with pytest.raises(Compacted):
        play(watcher.next())


def test_the_history_is_compared_at_the_last_revision_that_the_watch_knows():
    watcher = watch()
    play(watcher.next(), event(12))
    progress = watch_response(header={"revision": "30"})
    _, steps = play(watcher.next(), progress, RESET, REACHED, range_response(12), event(31))
    assert json.loads(steps[3].request.body)["revision"] == 30


def test_a_key_that_one_revision_puts_and_deletes_is_not_expected_after_a_failover():
    kv = {"key": to_base64(b"k"), "mod_revision": "12"}
    watcher = watch()
    play(watcher.next(), watch_response(events=[{"kv": kv}, {"kv": kv, "type": "DELETE"}]))
    play(watcher.next())
    assert play(watcher.next(), RESET, REACHED, event(13))[0].kv.revision == 13


def test_progress_notifications_of_a_member_that_is_cut_off_count_as_silence():
    stuck = replace(watch_response(header={"revision": "10"}), waited=5)
    _, steps = play(watch().next(), stuck, stuck, REFUSED, REACHED, event(12))
    assert attempted_endpoints(steps) == [A, A, B, B]


def test_the_events_before_a_gap_are_delivered_first():
    gap = watch_response(canceled=True, compact_revision="20")
    watcher = watch()
    both = Open(Response(200, {}, event(12).head.body + gap.head.body))
    assert play(watcher.next(), both)[0].kv.revision == 12
    with pytest.raises(Compacted) as compacted:
        play(watcher.next())
    assert compacted.value.wanted == 13


@pytest.mark.parametrize(
    ("outcomes", "revision"),
    [
        ([watch_response(canceled=True, compact_revision="20")], 20),
        ([SILENCE, revision_response(4)], 5),
    ],
    ids=["compacted", "restored from a backup"],
)
def test_lost_events_raise_compacted(outcomes: list[Outcome], revision: int) -> None:
    with pytest.raises(Compacted) as compacted:
        play(watch().next(), *outcomes)
    assert (compacted.value.wanted, compacted.value.revision) == (11, revision)


def test_a_denied_watch_raises() -> None:
    denied = watch_response(canceled=True, cancel_reason="rpc error: permission denied")
    with pytest.raises(Refused, match="permission denied"):
        play(watch().next(), denied)


def test_a_revision_counts_as_delivered_only_after_its_last_event() -> None:
    watcher = watch()
    events = [{"kv": {"key": to_base64(key), "mod_revision": "12"}} for key in (b"k", b"l")]
    play(watcher.next(), watch_response(events=events))
    assert watcher.after == 11
    play(watcher.next())
    assert watcher.after == 12


def test_a_watch_survives_a_failed_login() -> None:
    watcher = Watcher(Api(Endpoints([A]), ("ann", "pw")), "k", prefix=False, revision=11)
    found, _ = play(
        watcher.next(),
        REFUSED,
        make_response(200, {"token": "t"}),
        revision_response(12),
        event(12),
    )
    assert found.kv.revision == 12
