"""Tests that check, without a server, when a call is retried, redirected or given up."""

import pytest

from tests.harness.in_process.client_steps import (
    REFUSED,
    RESET,
    attempted_endpoints,
    error,
    event,
    make_response,
    play,
    targets,
)
from vard_http.client import (
    ClusterUnavailable,
    CompareFailed,
    InvalidAnswer,
    KeyNotFound,
    OutcomeUnknown,
    RaftInternal,
    Result,
    cluster,
    keys,
)
from vard_http.client.model import Response
from vard_http.client.requests import Call
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Attempt, Decision, Failure, decide, exchange

pytestmark = pytest.mark.ci

A, B, C = "http://a:1", "http://b:1", "http://c:1"

TIMED_OUT = error(300, 500, "etcdserver: request timed out")
FULL = error(300, 500, "etcdserver: mvcc: database space exceeded")


@pytest.mark.parametrize(
    ("outcome", "read", "write"),
    [
        (make_response(200, {}), Decision.DONE, Decision.DONE),
        (error(100, 404), Decision.DONE, Decision.DONE),
        (error(101, 412), Decision.DONE, Decision.DONE),
        (error(110, 401), Decision.DONE, Decision.DONE),
        (REFUSED, Decision.NEXT, Decision.NEXT),
        (RESET, Decision.NEXT, Decision.UNKNOWN),
        (Failure("timed out", sent=True), Decision.NEXT, Decision.UNKNOWN),
        (TIMED_OUT, Decision.NEXT, Decision.UNKNOWN),
        (error(300, 500, "etcdserver: server stopped"), Decision.NEXT, Decision.UNKNOWN),
        (FULL, Decision.DONE, Decision.DONE),
        (error(300, 500, "etcdserver: too many requests"), Decision.DONE, Decision.DONE),
        (Response(502, {}, b"bad gateway"), Decision.NEXT, Decision.UNKNOWN),
        (make_response(408, {"code": 1, "message": "canceled"}), Decision.NEXT, Decision.UNKNOWN),
        (Response(503, {}, b""), Decision.NEXT, Decision.UNKNOWN),
        (make_response(307, None, location=B), Decision.FOLLOW, Decision.FOLLOW),
        (make_response(301, None, location="/v2/keys/a"), Decision.FOLLOW, Decision.FOLLOW),
        (make_response(301), Decision.DONE, Decision.DONE),
    ],
    ids=str,
)
def test_the_decision_for_each_outcome_of_a_read_and_a_write(
    outcome: Response | Failure, read: Decision, write: Decision
) -> None:
    assert decide(outcome, repeatable=True) is read
    assert decide(outcome, repeatable=False) is write


def test_a_final_call_accepts_any_status() -> None:
    assert decide(make_response(503), repeatable=True, final=True) is Decision.DONE


def test_a_read_fails_over_to_the_next_endpoint() -> None:
    endpoints = Endpoints([A, B, C])
    result, steps = play(exchange(keys.get("k"), endpoints), RESET, TIMED_OUT, event(7))
    assert result.node.modified_index == 7
    assert attempted_endpoints(steps) == [A, B, C]
    assert endpoints.order() == (C, A, B)


def test_a_read_that_fails_everywhere_lists_every_reason() -> None:
    with pytest.raises(ClusterUnavailable) as failed:
        play(exchange(keys.get("k"), Endpoints([A, B])), REFUSED, TIMED_OUT)
    assert list(failed.value.errors) == [A, B]
    assert "request timed out" in str(failed.value)
    assert not isinstance(failed.value, OutcomeUnknown)


def test_a_write_that_was_not_sent_fails_over() -> None:
    _, steps = play(exchange(keys.set("k", "v"), Endpoints([A, B])), REFUSED, event(7))
    assert attempted_endpoints(steps) == [A, B]


@pytest.mark.parametrize("outcome", [RESET, TIMED_OUT, Response(502, {}, b"")], ids=str)
@pytest.mark.parametrize(
    "call",
    [keys.set("k", "v"), keys.set("k", "v", prev_index=3), keys.delete("k")],
    ids=["set", "compare and swap", "delete"],
)
def test_a_write_that_may_have_happened_is_not_sent_again(
    call: Call[Result], outcome: Response | Failure
) -> None:
    endpoints = Endpoints([A, B])
    with pytest.raises(OutcomeUnknown, match="may or may not have happened"):
        play(exchange(call, endpoints), outcome)
    assert endpoints.order()[0] == B


def test_a_write_whose_result_cannot_be_read_has_an_unknown_outcome():
    with pytest.raises(OutcomeUnknown) as unknown:
        play(exchange(keys.set("k", "v"), Endpoints([A, B])), make_response(200))
    assert isinstance(unknown.value, InvalidAnswer)


def test_a_write_rejected_for_a_full_disk_raises_raft_internal() -> None:
    with pytest.raises(RaftInternal, match="space exceeded"):
        play(exchange(keys.set("k", "v"), Endpoints([A, B])), FULL)


def test_a_membership_change_without_a_response_is_not_retried() -> None:
    with pytest.raises(OutcomeUnknown):
        play(exchange(cluster.add_member(["http://x:1"]), Endpoints([A, B])), RESET)


def test_a_rejected_request_does_not_fail_over() -> None:
    with pytest.raises(CompareFailed):
        play(exchange(keys.set("k", "v", prev_value="x"), Endpoints([A, B])), error(101, 412))


def test_a_call_to_a_named_endpoint_does_not_fail_over() -> None:
    with pytest.raises(ClusterUnavailable):
        play(exchange(cluster.health(B), Endpoints([A, B, C])), REFUSED)


def test_a_named_endpoint_is_not_preferred_afterwards() -> None:
    endpoints = Endpoints([A, B, C])
    play(exchange(cluster.health(f"{B}/"), endpoints), make_response(200, {"health": "true"}))
    assert endpoints.order() == (A, B, C)


def test_a_redirect_is_followed_with_the_same_request() -> None:
    moved = make_response(307, None, location=f"{B}/v2/keys/k?x=1")
    _, steps = play(exchange(keys.set("k", "v"), Endpoints([A, B])), moved, event(7))
    first, second = steps
    assert isinstance(first, Attempt)
    assert isinstance(second, Attempt)
    assert (second.endpoint, second.request.target) == (B, "/v2/keys/k?x=1")
    assert (second.request.method, second.request.body) == ("PUT", first.request.body)


@pytest.mark.parametrize(
    ("location", "trusted"),
    [("/v2/keys/k", True), (f"{B}/k", True), ("http://elsewhere:1/k", False), ("//a:2/k", False)],
)
def test_passwords_go_to_endpoints_only(location: str, trusted: bool) -> None:
    moved = make_response(301, None, location=location)
    _, steps = play(exchange(keys.get("k"), Endpoints([A, B])), moved, event(7))
    assert isinstance(steps[1], Attempt)
    assert steps[1].trusted is trusted


def test_a_redirect_loop_ends() -> None:
    moved = make_response(301, None, location="/v2/keys/k")
    with pytest.raises(ClusterUnavailable, match="redirects"):
        play(exchange(keys.get("k"), Endpoints([A])), *[moved] * 5)


def test_endpoints_are_compared_without_their_last_slash() -> None:
    assert Endpoints(f"{A}/, {A},{B}").urls == (A, B)


def test_replacing_the_endpoints_keeps_the_preferred_one() -> None:
    endpoints = Endpoints([A, B])
    endpoints.prefer(B)
    endpoints.replace([C, B])
    assert endpoints.order() == (B, C)
    endpoints.replace([A, C])
    assert endpoints.order() == (A, C)


@pytest.mark.parametrize(
    ("key", "path"),
    [
        ("", "/v2/keys/"),
        ("/", "/v2/keys/"),
        ("a", "/v2/keys/a"),
        ("//a//b/", "/v2/keys/a/b/"),
        ("a b", "/v2/keys/a%20b"),
        ("a+b?c#d%", "/v2/keys/a%2Bb%3Fc%23d%25"),
        ("é", "/v2/keys/%C3%A9"),
    ],
)
def test_keys_become_paths(key: str, path: str) -> None:
    _, steps = play(exchange(keys.get(key, quorum=False), Endpoints([A])), event(1))
    assert targets(steps) == [path]


def test_an_error_has_the_fields_of_the_response() -> None:
    not_found = error(100, 404, "/k", 9)
    with pytest.raises(KeyNotFound) as caught:
        play(exchange(keys.get("k"), Endpoints([A])), not_found)
    assert (caught.value.code, caught.value.cause, caught.value.index) == (100, "/k", 9)
    assert str(caught.value) == "100: m (/k) [9]"
