"""Asking what `check` judges."""

from __future__ import annotations

import math
import time
from email.utils import formatdate

import pytest

from tests.unit.health.fake_members import FakeMembers, members, metrics, response, variables
from tests.unit.health.snapshots import member
from vard_http.client import Response
from vard_http.health.poll import Observer, Prober, observe_cluster
from vard_http.health.snapshot import PollFailure

N1 = "http://n1:2379"


class Clock(FakeMembers):
    """One member, whose clock is `ahead` seconds ahead of ours."""

    def __init__(self, ahead: float) -> None:
        super().__init__(
            {
                N1: {
                    "/metrics": metrics("1a"),
                    "/debug/vars": variables("1a"),
                    "/v2/members": members(member(1)),
                    "/health": response('{"health":"true"}'),
                    "/version": response('{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}'),
                }
            }
        )
        self._ahead = ahead

    async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response:
        answer = await super().request(method, path, endpoint=endpoint)
        date = formatdate(math.floor(time.time() + self._ahead), usegmt=True)
        return Response(answer.status, {**answer.headers, "date": date}, answer.body)


async def test_all_is_asked_of_a_member() -> None:
    seen = await observe_cluster(Prober(Clock(ahead=7.0), timeout=1.0), [N1, "http://nowhere:1"])
    assert seen.health["1a"].healthy
    assert seen.member_lists["1a"].members == (member(1),)
    assert seen.offsets["1a"].low <= 7.0 <= seen.offsets["1a"].high
    assert seen.offsets["1a"].high - seen.offsets["1a"].low < 1
    assert seen.after.at > seen.before.at
    assert set(seen.urls) == {N1, "http://nowhere:1"}


async def test_who_does_not_answer_is_asked_once_a_look() -> None:
    n2 = "http://n2:2379"
    one = Clock(ahead=0.0)
    one.responses[N1]["/v2/members"] = members(member(1), member(2))
    observer = Observer(Prober(one, timeout=1.0), [N1])
    await observer.observe()
    one.requested_urls.clear()
    seen = await observer.observe()
    assert isinstance(seen.urls[n2], PollFailure)
    assert one.requested_urls.count(n2) == 1


async def test_nobody_is_observed_at_once() -> None:
    seen = await observe_cluster(Prober(FakeMembers({}), timeout=1.0), [N1])
    assert (seen.after.members, seen.health, seen.offsets) == ((), {}, {})


@pytest.mark.parametrize("date", ["", "yesterday"])
async def test_without_a_date_nothing_is_known_of_a_clock(date: str) -> None:
    questions = Prober(FakeMembers({N1: {"/version": response("{}", date=date)}}), timeout=1.0)
    await questions.get(N1, "/version")
    assert not questions.offsets


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (response('{"health":"false","reason":"NOSPACE"}', status=503), "NOSPACE"),
        (response('{"health":"false"}', status=503), "/health says so"),
        (response("oops", status=500), "/health is answered with status 500"),
    ],
)
async def test_a_member_says_why_it_is_not_healthy(answer: Response, reason: str) -> None:
    told = Clock(ahead=0.0)
    told.responses[N1]["/health"] = answer
    del told.responses[N1]["/version"]
    seen = await observe_cluster(Prober(told, timeout=1.0), [N1])
    assert (seen.health["1a"].healthy, seen.health["1a"].reason) == (False, reason)
