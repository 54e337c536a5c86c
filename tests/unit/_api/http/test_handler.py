"""Tests how the built-in listener calls the handlers and sends their responses."""

import asyncio
from base64 import b64encode

import orjson
import pytest

from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.in_process.http_api import Client, listening
from tests.harness.in_process.replicas import propose, put
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from vard_http._api.http.service import Service
from vard_http._api.v2.keys import MAX_FORM_BYTES
from vard_http._protobuf.administration import AuthUserAddRequest, AuthUserGrantRoleRequest

KEY = "/v2/keys/k"
JSON = {"Content-Type": "application/json"}


async def test_requests_reach_an_endpoint_as_they_were_sent(client: Client) -> None:
    body = b'{"user":"\xc3\xbc","password":"p"}'
    client.send(request_bytes("PUT", "/v2/auth/users/ü?x=%zz", {"Origin": "http://a"}, body))
    client.send(request_bytes("GET", "/v2/auth/users/%C3%BC"))
    created, read = await client.responses("PUT", "GET")
    assert (created.status, read.status) == (201, 200)
    assert orjson.loads(read.body)["user"] == "ü"


@pytest.mark.parametrize(
    ("target", "size", "status"),
    [("/v2/members", 64 << 10, 400), ("/v2/members", (64 << 10) + 1, 413), ("/version", 99, 405)],
)
async def test_each_endpoint_limits_its_body_size(
    client: Client, target: str, size: int, status: int
) -> None:
    client.send(request_bytes("POST", target, JSON, b"x" * size))
    (response,) = await client.responses("POST")
    assert response.status == status


async def test_the_largest_form_is_accepted(client: Client) -> None:
    body = b"value=".ljust(MAX_FORM_BYTES, b"x")
    client.send(request_bytes("PUT", KEY, {"Content-Type": FORM}, body))
    (response,) = await client.responses("PUT")
    assert response.status == 201


async def test_an_exception_gives_a_500_without_details(
    client: Client, service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "backend", "a secret")
    client.send(request_bytes("GET", "/version"))
    (response,) = await client.responses("GET")
    assert response.status == 500
    assert response.head.get("Connection") == "close"
    assert response.body == b'{"message":"Internal Server Error"}'


@pytest.mark.parametrize("query", ["", "&stream=true"])
async def test_a_watch_is_cancelled_when_its_client_disconnects(
    service: Service, query: str
) -> None:
    async with listening(service) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request_bytes("GET", KEY + "?wait=true" + query))
        await reader.readuntil(b"\r\n\r\n")
        assert service.v2_api.store.watchers == 1
        writer.transport.abort()
        await until(lambda: service.v2_api.store.watchers == 0)


async def test_stopping_the_server_aborts_open_watches(service: Service) -> None:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        async with listening(service) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(request_bytes("GET", KEY + "?wait=true"))
            await reader.readuntil(b"\r\n\r\n")
        await until(lambda: service.v2_api.store.watchers == 0)
        writer.close()


async def test_a_slow_client_receives_the_whole_backup(client: Client, service: Service) -> None:
    await propose(service.replica, put(b"x" * 100_000))
    client.connection.pause_writing()
    client.send(request_bytes("GET", "/vard/backup"))
    client.connection.resume_writing()
    (response,) = await client.responses("GET")
    assert len(response.body) > 1000


@pytest.mark.ci
async def test_a_backup_requires_v3_root_once_v3_has_users(
    client: Client, service: Service
) -> None:
    auth_store = service.replica.v3.store.auth
    for name in ("root", "u"):
        password = (await service.v2_api.authorizer.passwords.hash(b"secret")).decode()
        auth_store.execute(AuthUserAddRequest(name=name, hashedPassword=password))
    auth_store.execute(AuthUserGrantRoleRequest(user="root", role="root"))
    expected = {"root:secret": 200, "root:x": 401, "u:secret": 401, "x:": 401, "": 401}
    for credentials, status in expected.items():
        authorization = b"Basic " + b64encode(credentials.encode())
        headers = {"Authorization": authorization.decode()} if credentials else {}
        client.send(request_bytes("GET", "/vard/backup", headers))
        (response,) = await client.responses("GET")
        assert response.status == status, credentials
