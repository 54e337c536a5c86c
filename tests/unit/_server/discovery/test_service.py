"""The requests that DiscoveryClient sends to a scripted discovery service."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._server.discovery.common import ClusterFull, DiscoveryError
from vard_http._server.discovery.service import DiscoveryClient

READ_QUERY = "quorum=false&recursive=false&sorted=false"
TOKEN = "/v2/keys/d/t"
OWN_ID = 0xAB
ScriptedResponse = tuple[int, object]


def node(member: str, index: int, name: str = "", port: int = 0) -> dict[str, Any]:
    value = f"{name or member}=http://h:{port or index}"
    return {"key": f"/d/t/{member}", "value": value, "createdIndex": index, "modifiedIndex": index}


def size(text: str) -> ScriptedResponse:
    return 200, {"node": {"key": "/d/t/_config/size", "value": text}}


def listing(*nodes: dict[str, Any]) -> ScriptedResponse:
    return 200, {"node": {"key": "/d/t", "dir": True, "nodes": list(nodes)}}


def event(registration: dict[str, Any]) -> ScriptedResponse:
    return 200, {"node": registration}


class FakeService:
    """Returns scripted responses in order and records the requests. X-Etcd-Index is always 40."""

    def __init__(self) -> None:
        self.responses: list[ScriptedResponse] = []
        self.requests: list[str] = []
        self.slept: list[float] = []

    async def handle(self, request: web.Request) -> web.Response:
        form = await request.text()
        self.requests.append(f"{request.method} {request.raw_path} {form}".strip())
        status, body = self.responses.pop(0)
        text = json.dumps({"action": "get", **body}) if isinstance(body, dict) else str(body)
        return web.Response(status=status, text=text, headers={"X-Etcd-Index": "40"})

    async def sleep(self, seconds: float) -> None:
        self.slept.append(seconds)


@pytest.fixture
def service() -> FakeService:
    return FakeService()


@pytest.fixture
async def client(service: FakeService) -> AsyncIterator[DiscoveryClient]:
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", service.handle)
    async with TestServer(app) as server:
        url = str(server.make_url(TOKEN))
        async with aclosing(DiscoveryClient(None, url, OWN_ID, sleep=service.sleep)) as client:
            yield client


async def join(client: DiscoveryClient) -> dict[str, tuple[str, ...]]:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        return dict(await client.join("me", ["http://h:1", "http://i:1"]))


async def test_a_member_registers_and_waits_for_the_others(
    service: FakeService, client: DiscoveryClient
) -> None:
    own = {**node("ab", 12), "value": "me=http://h:1,me=http://i:1"}
    service.responses = [
        *(size("3"), listing(node("_config", 3), node("c", 9))),
        *((201, {"node": own}), event(own)),
        *(size("3"), listing(own, node("c", 9))),
        event(node("d", 47)),
        *(size("3"), listing(own, node("c", 9), node("d", 47))),
    ]
    assert await join(client) == {
        "c": ("http://h:9",),
        "me": ("http://h:1", "http://i:1"),
        "d": ("http://h:47",),
    }
    reads = [f"GET {TOKEN}/_config/size?{READ_QUERY}", f"GET {TOKEN}?{READ_QUERY}"]
    value = "value=me%3Dhttp%3A%2F%2Fh%3A1%2Cme%3Dhttp%3A%2F%2Fi%3A1"
    assert service.requests == [
        *reads,
        f"PUT {TOKEN}/ab?prevExist=false {value}",
        f"GET {TOKEN}/ab?recursive=false&wait=true&waitIndex=12",
        *reads,
        f"GET {TOKEN}?recursive=true&wait=true&waitIndex=41",
        *reads,
    ]


async def test_a_deleted_registration_counts_for_nothing(
    service: FakeService, client: DiscoveryClient
) -> None:
    own = node("ab", 12)
    deletion = {"key": "/d/t/c", "createdIndex": 9, "modifiedIndex": 45}
    service.responses = [
        *(size("3"), listing(node("c", 9))),
        *((201, {"node": own}), event(own)),
        *(size("3"), listing(own, node("c", 9)), event(deletion)),
        *(size("3"), listing(own), event(node("d", 46))),
        *(size("3"), listing(own, node("d", 46), node("e", 47))),
    ]
    assert set(await join(client)) == {"ab", "d", "e"}
    assert service.requests[-3].endswith("waitIndex=46")


async def test_a_member_does_not_register_with_a_full_cluster(
    service: FakeService, client: DiscoveryClient
) -> None:
    service.responses = [size("2"), listing(node("c", 9), node("d", 10))]
    with pytest.raises(ClusterFull, match="discovery: cluster is full"):
        await join(client)
    assert len(service.requests) == 2


async def test_a_member_that_registers_too_late_gets_cluster_full(
    service: FakeService, client: DiscoveryClient
) -> None:
    own = node("ab", 12)
    service.responses = [
        *(size("1"), listing()),
        *((201, {"node": own}), event(own)),
        *(size("1"), listing(own, node("c", 11))),
    ]
    with pytest.raises(ClusterFull):
        await join(client)


async def test_a_member_ignores_registrations_beyond_the_cluster_size(
    service: FakeService, client: DiscoveryClient
) -> None:
    own = node("ab", 12)
    service.responses = [
        *(size("1"), listing()),
        *((201, {"node": own}), event(own)),
        *(size("1"), listing(node("c", 13), own)),
    ]
    assert await join(client) == {"ab": ("http://h:12",)}


NO_SIZE = {"errorCode": 100, "message": "Key not found", "cause": "/d/t", "index": 6}
EXISTS = {"errorCode": 105, "message": "Key already exists", "cause": "/d/t/ab", "index": 6}


@pytest.mark.parametrize(
    ("responses", "reason"),
    [
        ([(404, NO_SIZE)], "100: Key not found (/d/t) [6]"),
        ([size("three")], "discovery: size key is bad"),
        ([size("0")], "discovery: size key is bad"),
        ([(200, "hello")], "discovery: bad discovery endpoint"),
        ([(404, "404 page not found")], "discovery: bad discovery endpoint"),
        ([size("1"), listing(), (412, EXISTS)], "discovery: found duplicate id"),
    ],
)
async def test_fatal_responses_abort_the_discovery(
    service: FakeService, client: DiscoveryClient, responses: list[ScriptedResponse], reason: str
) -> None:
    service.responses = responses
    with pytest.raises(DiscoveryError) as caught:
        await join(client)
    assert str(caught.value) == reason
    assert not service.slept


@pytest.mark.parametrize(
    ("other", "reason"),
    [
        (node("c", 9, name="me"), "discovery: found duplicate name"),
        ({**node("c", 9), "value": "c=nonsense"}, "discovery: invalid URL"),
    ],
)
async def test_invalid_registrations_abort_the_discovery(
    service: FakeService, client: DiscoveryClient, other: dict[str, Any], reason: str
) -> None:
    own = node("ab", 12, name="me")
    service.responses = [
        *(size("2"), listing(other)),
        *((201, {"node": own}), event(own)),
        *(size("2"), listing(other, own)),
    ]
    with pytest.raises(DiscoveryError) as caught:
        await join(client)
    assert str(caught.value) == reason


async def test_an_unavailable_service_is_retried_with_exponential_backoff(
    service: FakeService, client: DiscoveryClient
) -> None:
    own = node("ab", 12)
    service.responses = [
        *[(503, "")] * 10,
        *(size("1"), listing()),
        *((201, {"node": own}), event(own)),
        *(size("1"), listing(own)),
    ]
    await join(client)
    assert service.slept == [2, 4, 8, 16, 32, 64, 128, 256, 256, 256]


@pytest.mark.parametrize(
    "interruption",
    [(503, ""), (400, {"errorCode": 401, "message": "outdated", "index": 9})],
)
async def test_an_interrupted_watch_restarts_from_a_new_listing(
    service: FakeService, client: DiscoveryClient, interruption: ScriptedResponse
) -> None:
    own = node("ab", 12)
    service.responses = [
        *(size("2"), listing()),
        *((201, {"node": own}), event(own)),
        *(size("2"), listing(own), interruption),
        *(size("2"), listing(own, node("c", 15))),
    ]
    assert set(await join(client)) == {"ab", "c"}
    assert service.slept == [2]


async def test_a_proxy_gets_the_members_that_registered_first(
    service: FakeService, client: DiscoveryClient
) -> None:
    service.responses = [size("1"), listing(node("d", 10), node("c", 9))]
    assert dict(await client.members()) == {"c": ("http://h:9",)}
    assert len(service.requests) == 2


@pytest.mark.parametrize("interruption", [[(200, "")], [(503, ""), size("2"), listing()]])
async def test_the_pause_does_not_grow_while_the_service_responds(
    service: FakeService, client: DiscoveryClient, interruption: list[ScriptedResponse]
) -> None:
    complete = listing(node("c", 9), node("d", 47))
    service.responses = [size("2"), listing(), *interruption * 5]
    service.responses += [event(node("d", 47)), size("2"), complete]
    assert len(await client.members()) == 2
    assert max(service.slept) <= 2


@pytest.mark.parametrize("scheme", ["", "http://"], ids=["bare", "with a scheme"])
async def test_requests_go_through_the_discovery_proxy(service: FakeService, scheme: str) -> None:
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", service.handle)
    service.responses = [size("1"), listing(node("c", 9))]
    async with TestServer(app) as server:
        proxy = f"{scheme}127.0.0.1:{server.port}"
        client = DiscoveryClient(None, "http://nowhere.invalid/v2/keys/d/t", 0, proxy)
        async with aclosing(client):
            await client.members()
    assert service.requests[0] == f"GET http://nowhere.invalid{TOKEN}/_config/size?{READ_QUERY}"


@pytest.mark.parametrize("url", ["ftp://h/t", "h/t", "http:///t"])
async def test_a_url_without_an_http_scheme_or_host_is_rejected(url: str) -> None:
    with pytest.raises(DiscoveryError, match="unsupported protocol scheme"):
        DiscoveryClient(None, url, 0)


async def test_a_redirect_to_another_server_is_followed_without_the_credentials(
    service, aiohttp_raw_server
):
    credentials = []

    async def redirect(request):
        credentials.append(request.headers.get("Authorization"))
        if request.url.port == second.port:
            return await service.handle(request)
        raise web.HTTPTemporaryRedirect(second.make_url(request.raw_path))

    first = await aiohttp_raw_server(redirect)
    second = await aiohttp_raw_server(redirect)
    service.responses = [size("1"), listing(node("c", 9))]
    url = f"http://u:p@127.0.0.1:{first.port}{TOKEN}"
    async with aclosing(DiscoveryClient(None, url, 0)) as client:
        assert list(await client.members()) == ["c"]
    assert credentials == ["Basic dTpw", None] * 2
