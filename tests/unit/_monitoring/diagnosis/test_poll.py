"""Checks that polling finds all members and tracks them as they fail and return."""

import asyncio

import pytest

from tests.harness.samples.cluster_snapshots import CLUSTER, member
from tests.unit._monitoring.diagnosis.fake_members import (
    FakeMembers,
    members,
    metrics,
    response,
    variables,
)
from vard_http._monitoring.diagnosis.poll import MAX_SAMPLE_BYTES, Observer, Prober
from vard_http._monitoring.diagnosis.snapshot import PollFailure
from vard_http.client import AsyncClient, Member, Response

N1, N2, N3 = (f"http://n{number}:2379" for number in (1, 2, 3))
ALL = (member(1), member(2), member(3))


def cluster(*listed: Member) -> FakeMembers:
    """Returns fake members that respond at their advertised URLs."""
    listed = listed or ALL
    return FakeMembers(
        {
            entry.client_urls[0]: {
                "/metrics": metrics(entry.id),
                "/debug/vars": variables(entry.id),
                "/v2/members": members(*listed),
            }
            for entry in listed
        }
    )


def poller(fake: FakeMembers, *endpoints: str) -> Observer:
    return Observer(Prober(fake, timeout=1.0), endpoints or (N1,))


async def test_one_endpoint_leads_to_all_members() -> None:
    polled = await poller(cluster()).poll()
    assert polled.cluster_id == CLUSTER
    assert [entry.name for entry in polled.members] == ["n1", "n2", "n3"]
    assert {id: entry.address for id, entry in polled.samples().items()} == {
        "1a": N1,
        "2a": N2,
        "3a": N3,
    }


async def test_oversized_response_is_not_parsed() -> None:
    fake = cluster()
    fake.responses[N2]["/metrics"] = response(b"#" * (MAX_SAMPLE_BYTES + 1))
    assert (await poller(fake).poll()).results["2a"] == PollFailure("response too large")


async def test_members_are_sorted_by_name() -> None:
    polled = await poller(cluster(member(2), member(3, name=""), member(1))).poll()
    assert [entry.name for entry in polled.members] == ["n1", "n2", ""]


async def test_dead_member_has_a_reason_and_is_found_again() -> None:
    fake = cluster()
    away = fake.responses.pop(N2)
    observer = poller(fake)
    assert (await observer.poll()).results["2a"] == PollFailure("connection refused")
    fake.responses[N2] = away
    assert (await observer.poll()).samples().get("2a") is not None


async def test_members_are_remembered_while_none_responds() -> None:
    fake = cluster()
    observer = poller(fake)
    await observer.poll()
    fake.responses.clear()
    polled = await observer.poll()
    assert [entry.name for entry in polled.members] == ["n1", "n2", "n3"]
    assert polled.samples() == {}


async def test_endpoint_errors_are_reported_if_no_member_is_known() -> None:
    polled = await poller(FakeMembers({}), N1, N2).poll()
    assert (polled.members, polled.results, polled.cluster_id) == ((), {}, "")
    assert polled.endpoint_errors == {N1: "connection refused", N2: "connection refused"}
    assert (await poller(cluster()).poll()).endpoint_errors == {}


async def test_member_is_found_at_an_unadvertised_endpoint() -> None:
    fake = cluster()
    fake.responses["http://127.0.0.1:1"] = fake.responses.pop(N1)
    polled = await poller(fake, "http://127.0.0.1:1").poll()
    result = polled.samples().get("1a")
    assert result is not None
    assert result.address == "http://127.0.0.1:1"


async def test_wrong_member_at_an_advertised_url_is_reported() -> None:
    fake = cluster()
    fake.responses[N2] = fake.responses[N3]
    assert (await poller(fake).poll()).results["2a"] == PollFailure(
        f"another member responds at {N2}"
    )


async def test_unstarted_member_has_no_url() -> None:
    fake = cluster(member(1), member(2))
    listed = members(member(1), member(2), member(3, name="", client_urls=()))
    for paths in fake.responses.values():
        paths["/v2/members"] = listed
    assert (await poller(fake).poll()).results["3a"] == PollFailure("has not started yet")


async def test_new_member_is_sampled_in_the_same_poll() -> None:
    fake = cluster(member(1), member(2))
    observer = poller(fake)
    await observer.poll()
    fake.responses = cluster().responses
    assert (await observer.poll()).samples().get("3a") is not None


@pytest.mark.parametrize(
    ("path", "reply", "reason"),
    [
        ("/metrics", response("nonsense", status=404), "/metrics returned status 404"),
        ("/metrics", response("{ nonsense"), "invalid response"),
        ("/debug/vars", response("none", status=404), "/debug/vars returned status 404"),
        ("/debug/vars", response("[]"), "invalid response: /debug/vars is not a JSON object"),
        ("/debug/vars", response("{}"), "still starting"),
    ],
)
async def test_invalid_response_is_a_poll_failure(path: str, reply: Response, reason: str) -> None:
    fake = cluster()
    fake.responses[N1][path] = reply
    result = await Prober(fake, 1.0).sample(N1)
    assert isinstance(result, PollFailure)
    assert result.reason.startswith(reason)


async def test_request_times_out() -> None:
    class Stuck:
        async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response:
            await asyncio.Event().wait()
            raise AssertionError

    result = await Prober(Stuck(), timeout=0.01).sample(N1)
    assert result == PollFailure("no response within 0.01 s")


async def test_unsupported_url_is_a_poll_failure() -> None:
    async with AsyncClient(N1) as client:
        result = await Prober(client, timeout=1.0).sample("unix:///run/vard.sock:0")
    assert isinstance(result, PollFailure)
    assert result.reason.startswith("an endpoint is ")
