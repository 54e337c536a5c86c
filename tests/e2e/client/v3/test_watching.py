"""Tests that check, without a server, on which member and at which revision a v3 watch resumes."""

from __future__ import annotations

import json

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
        ([REFUSED, event(12)], [A, B], [11, 11]),
        ([watch_response(created=True), RESET, event(12)], [A, B], [11, 11]),
        ([watch_response(header={"revision": "40"}), RESET, event(50)], [A, B], [11, 41]),
        ([SILENCE, revision_response(12), event(12)], [A, A], [11]),
        ([SILENCE, REFUSED, event(12)], [A, A, B], [11, 11]),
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
    _, steps = play(watcher.next(), RESET, event(13))
    assert start_revisions(steps) == [13]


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
