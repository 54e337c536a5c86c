"""How an Observation, the input of the health rules, is collected."""

import math
import time
from email.utils import formatdate

import pytest

from tests.harness.samples.cluster_snapshots import member
from tests.unit._monitoring.diagnosis.fake_members import (
    FakeMembers,
    members,
    metrics,
    response,
    variables,
)
from vard_http._monitoring.diagnosis.poll import Observer, Prober, observe_cluster
from vard_http._monitoring.diagnosis.snapshot import PollFailure
from vard_http.client import Response

N1 = "http://n1:2379"


class MemberWithClock(FakeMembers):
    """Fakes one member whose clock is `ahead` seconds ahead of the local one."""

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
        reply = await super().request(method, path, endpoint=endpoint)
        date = formatdate(math.floor(time.time() + self._ahead), usegmt=True)
        return Response(reply.status, {**reply.headers, "date": date}, reply.body)


async def test_observation_has_health_member_list_and_clock() -> None:
    observation = await observe_cluster(
        Prober(MemberWithClock(ahead=7.0), timeout=1.0), [N1, "http://nowhere:1"]
    )
    assert observation.health["1a"].healthy
    assert observation.member_lists["1a"].members == (member(1),)
    assert observation.offsets["1a"].low <= 7.0 <= observation.offsets["1a"].high
    assert observation.offsets["1a"].high - observation.offsets["1a"].low < 1
    assert observation.after.at > observation.before.at
    assert set(observation.urls) == {N1, "http://nowhere:1"}


async def test_unreachable_member_is_tried_once_per_poll() -> None:
    n2 = "http://n2:2379"
    fake = MemberWithClock(ahead=0.0)
    fake.responses[N1]["/v2/members"] = members(member(1), member(2))
    observer = Observer(Prober(fake, timeout=1.0), [N1])
    await observer.observe()
    fake.requested_urls.clear()
    observation = await observer.observe()
    assert isinstance(observation.urls[n2], PollFailure)
    assert fake.requested_urls.count(n2) == 1


async def test_unreachable_cluster_gives_an_empty_observation() -> None:
    observation = await observe_cluster(Prober(FakeMembers({}), timeout=1.0), [N1])
    assert (observation.after.members, observation.health, observation.offsets) == ((), {}, {})


@pytest.mark.parametrize("date", ["", "yesterday"])
async def test_invalid_date_gives_no_clock_offset(date: str) -> None:
    prober = Prober(FakeMembers({N1: {"/version": response("{}", date=date)}}), timeout=1.0)
    await prober.get(N1, "/version")
    assert not prober.offsets


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (response('{"health":"false","reason":"NOSPACE"}', status=503), "NOSPACE"),
        (response('{"health":"false"}', status=503), "/health gives no reason"),
        (response("oops", status=500), "/health returned status 500"),
    ],
)
async def test_unhealthy_member_has_a_reason(reply: Response, reason: str) -> None:
    fake = MemberWithClock(ahead=0.0)
    fake.responses[N1]["/health"] = reply
    observation = await Observer(Prober(fake, timeout=1.0), [N1]).observe()
    assert (observation.health["1a"].healthy, observation.health["1a"].reason) == (False, reason)
