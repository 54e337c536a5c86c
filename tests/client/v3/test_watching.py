"""Which member a watch of v3 listens to, and from which revision on, without a server."""

from __future__ import annotations

import json

import pytest

from tests.client.steps import REFUSED, RESET, attempted_endpoints, make_response, play
from vard_http.client.endpoints import Endpoints
from vard_http.client.exchange import Attempt, Open, Outcome, Step
from vard_http.client.model import Response
from vard_http.client.v3 import Compacted, Refused
from vard_http.client.v3.messages import Api, to_base64
from vard_http.client.v3.watching import Watcher

A, B = "http://a:1", "http://b:1"
SILENCE = Open(Response(200, {}, b""))


def told(**result: object) -> Open:
    return Open(Response(200, {}, json.dumps({"result": result}).encode() + b"\n"))


def event(revision: int) -> Open:
    kv = {"key": to_base64(b"k"), "mod_revision": str(revision)}
    return told(header={"revision": str(revision)}, events=[{"kv": kv}])


def newest(revision: int) -> Response:
    return make_response(200, {"header": {"revision": str(revision)}})


def watch() -> Watcher:
    """A watch that has told all up to revision 10."""
    return Watcher(Api(Endpoints([A, B]), None), "k", prefix=False, revision=11)


def starts(steps: list[Step]) -> list[int]:
    """From which revisions on it was asked for events."""
    bodies = [json.loads(each.request.body or b"") for each in steps if isinstance(each, Attempt)]
    return [body["create_request"]["start_revision"] for body in bodies if "create_request" in body]


@pytest.mark.parametrize(
    ("outcomes", "endpoints", "revisions"),
    [
        ([told(created=True), event(12)], [A], [11]),
        ([REFUSED, event(12)], [A, B], [11, 11]),
        ([told(created=True), RESET, event(12)], [A, B], [11, 11]),
        ([told(header={"revision": "40"}), RESET, event(50)], [A, B], [11, 41]),
        ([SILENCE, newest(12), event(12)], [A, A], [11]),
        ([SILENCE, REFUSED, event(12)], [A, A, B], [11, 11]),
    ],
    ids=["told", "refused", "cut", "progress", "silent", "silent and cut off"],
)
def test_where_a_watch_goes_on(
    outcomes: list[Outcome], endpoints: list[str], revisions: list[int]
) -> None:
    _, steps = play(watch().next(), *outcomes)
    assert attempted_endpoints(steps) == endpoints
    assert starts(steps) == revisions


def test_after_an_event_the_next_revision_is_asked_for() -> None:
    watching = watch()
    play(watching.next(), event(12))
    _, steps = play(watching.next(), RESET, event(13))
    assert starts(steps) == [13]


@pytest.mark.parametrize(
    ("outcomes", "revision"),
    [([told(canceled=True, compact_revision="20")], 20), ([SILENCE, newest(4)], 5)],
    ids=["compacted", "restored from a backup"],
)
def test_events_that_are_gone_are_an_error(outcomes: list[Outcome], revision: int) -> None:
    with pytest.raises(Compacted) as compacted:
        play(watch().next(), *outcomes)
    assert (compacted.value.wanted, compacted.value.revision) == (11, revision)


def test_who_may_not_watch_is_told() -> None:
    denied = told(canceled=True, cancel_reason="rpc error: permission denied")
    with pytest.raises(Refused, match="permission denied"):
        play(watch().next(), denied)


def test_a_revision_counts_as_told_with_its_last_event() -> None:
    watching = watch()
    events = [{"kv": {"key": to_base64(key), "mod_revision": "12"}} for key in (b"k", b"l")]
    play(watching.next(), told(events=events))
    assert watching.after == 11
    play(watching.next())
    assert watching.after == 12


def test_a_watch_goes_on_when_nobody_can_give_it_a_token_for_a_while() -> None:
    watching = Watcher(Api(Endpoints([A]), ("ann", "pw")), "k", prefix=False, revision=11)
    found, _ = play(
        watching.next(), REFUSED, make_response(200, {"token": "t"}), newest(12), event(12)
    )
    assert found.kv.revision == 12
