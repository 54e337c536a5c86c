"""Members are found and followed, whatever becomes of them."""

from __future__ import annotations

import asyncio

import pytest

from tests.unit.health.fake_members import FakeMembers, members, metrics, response, variables
from tests.unit.health.snapshots import CLUSTER, member
from vard_http.client import AsyncClient, Member, Response
from vard_http.health.poll import MAX_SAMPLE_BYTES, Observer, Prober
from vard_http.health.snapshot import PollFailure

N1, N2, N3 = (f"http://n{number}:2379" for number in (1, 2, 3))
ALL = (member(1), member(2), member(3))


def cluster(*listed: Member) -> FakeMembers:
    """Members that answer where they advertise."""
    listed = listed or ALL
    return FakeMembers(
        {
            one.client_urls[0]: {
                "/metrics": metrics(one.id),
                "/debug/vars": variables(one.id),
                "/v2/members": members(*listed),
            }
            for one in listed
        }
    )


def poller(told: FakeMembers, *endpoints: str) -> Observer:
    return Observer(Prober(told, timeout=1.0), endpoints or (N1,))


async def test_one_endpoint_leads_to_all_members() -> None:
    shot = await poller(cluster()).poll()
    assert shot.cluster_id == CLUSTER
    assert [one.name for one in shot.members] == ["n1", "n2", "n3"]
    assert {id: one.address for id, one in shot.samples().items()} == {"1a": N1, "2a": N2, "3a": N3}


async def test_who_tells_too_much_is_not_read() -> None:
    told = cluster()
    told.responses[N2]["/metrics"] = response(b"#" * (MAX_SAMPLE_BYTES + 1))
    assert (await poller(told).poll()).results["2a"] == PollFailure("it tells too much")


async def test_members_are_in_the_order_of_their_names() -> None:
    shot = await poller(cluster(member(2), member(3, name=""), member(1))).poll()
    assert [one.name for one in shot.members] == ["n1", "n2", ""]


async def test_one_who_is_down_has_a_reason_and_is_found_when_it_returns() -> None:
    told = cluster()
    away = told.responses.pop(N2)
    watching = poller(told)
    assert (await watching.poll()).results["2a"] == PollFailure("connection refused")
    told.responses[N2] = away
    assert (await watching.poll()).samples().get("2a") is not None


async def test_members_are_known_while_nobody_answers() -> None:
    told = cluster()
    watching = poller(told)
    await watching.poll()
    told.responses.clear()
    shot = await watching.poll()
    assert [one.name for one in shot.members] == ["n1", "n2", "n3"]
    assert shot.samples() == {}


async def test_nobody_at_all_is_no_member_but_there_are_reasons() -> None:
    shot = await poller(FakeMembers({}), N1, N2).poll()
    assert (shot.members, shot.results, shot.cluster_id) == ((), {}, "")
    assert shot.endpoint_errors == {N1: "connection refused", N2: "connection refused"}
    assert (await poller(cluster()).poll()).endpoint_errors == {}


async def test_a_member_is_asked_where_it_answers_if_that_is_not_where_it_says() -> None:
    told = cluster()
    told.responses["http://127.0.0.1:1"] = told.responses.pop(N1)
    shot = await poller(told, "http://127.0.0.1:1").poll()
    found = shot.samples().get("1a")
    assert found is not None
    assert found.address == "http://127.0.0.1:1"


async def test_another_member_where_one_should_be_is_told() -> None:
    told = cluster()
    told.responses[N2] = told.responses[N3]
    assert (await poller(told).poll()).results["2a"] == PollFailure(
        f"another member answers at {N2}"
    )


async def test_one_that_never_started_has_no_url() -> None:
    told = cluster(member(1), member(2))
    listed = members(member(1), member(2), member(3, name="", client_urls=()))
    for paths in told.responses.values():
        paths["/v2/members"] = listed
    assert (await poller(told).poll()).results["3a"] == PollFailure("has not started yet")


async def test_a_member_added_meanwhile_is_asked_at_once() -> None:
    told = cluster(member(1), member(2))
    watching = poller(told)
    await watching.poll()
    told.responses = cluster().responses
    assert (await watching.poll()).samples().get("3a") is not None


@pytest.mark.parametrize(
    ("path", "answer", "reason"),
    [
        ("/metrics", response("nonsense", status=404), "/metrics is answered with status 404"),
        ("/metrics", response("{ nonsense"), "not understood"),
        ("/debug/vars", response("none", status=404), "/debug/vars is answered with status 404"),
        ("/debug/vars", response("[]"), "not understood: /debug/vars is no JSON object"),
        ("/debug/vars", response("{}"), "it has only just started"),
    ],
)
async def test_answers_that_are_none_are_silence(path: str, answer: Response, reason: str) -> None:
    told = cluster()
    told.responses[N1][path] = answer
    found = await Prober(told, 1.0).sample(N1)
    assert isinstance(found, PollFailure)
    assert found.reason.startswith(reason)


async def test_patience_ends() -> None:
    class Stuck:
        async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response:
            await asyncio.Event().wait()
            raise AssertionError

    found = await Prober(Stuck(), timeout=0.01).sample(N1)
    assert found == PollFailure("no answer within 0.01 s")


async def test_urls_that_cannot_be_asked_are_silent() -> None:
    async with AsyncClient(N1) as client:
        found = await Prober(client, timeout=1.0).sample("unix:///run/vard.sock:0")
    assert isinstance(found, PollFailure)
    assert found.reason.startswith("an endpoint is http://host:port")
