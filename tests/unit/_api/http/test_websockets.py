"""Tests WebSockets on the JSON gateway's streams, with both servers (v3 contract 7.3)."""

import asyncio
from base64 import b64encode

import orjson
import pytest
from aiohttp import WSCloseCode, WSMsgType

from tests.harness.clients.wire import request_bytes
from tests.harness.waiting import until
from tests.unit._api.http.serving import AIOHTTP, EXTENDED, MOUNTED, serving
from vard_http._api.aiohttp_app.mounted import requests as aiohttp_requests

HANDSHAKE = {
    "Connection": "keep-alive, Upgrade",
    "Upgrade": "WebSocket",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",  # This is the example in RFC 6455.
}

pytestmark = pytest.mark.parametrize("kind", [AIOHTTP, EXTENDED, MOUNTED])


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    monkeypatch.setattr(aiohttp_requests, "CHECK_INTERVAL_SECONDS", 0.01)
    monkeypatch.setattr(aiohttp_requests, "SHUTDOWN_GRACE_SECONDS", 0.01)


def connect(api, path, **options):
    return api.session.ws_connect(api.url(path), max_msg_size=0, **options)


async def result(socket):
    text = await socket.receive_str()
    assert text.startswith('{"result":')
    assert text.endswith("}")
    return orjson.loads(text)["result"]


def masked_frame(first_byte, payload):
    """Returns a short frame. 0x80 in the second byte announces the mask, which is all zeros."""
    return bytes([first_byte, 0x80 | len(payload), 0, 0, 0, 0]) + payload


async def watchers(api):
    text = await (await api.request("GET", "/metrics")).text()
    return int(text.partition("\netcd_debugging_mvcc_watcher_total ")[2].split()[0])


@pytest.mark.ci
async def test_requests_can_follow_at_any_time(kind, aiohttp_client):
    async with serving(kind, aiohttp_client) as api:
        async with connect(api, "/v3/watch") as socket:
            for key in ("YQ==", "Yg=="):
                await socket.send_json({"create_request": {"key": key}})
                assert (await result(socket))["created"]
                await api.post_v3("kv/put", {"key": key})
                assert (await result(socket))["events"][0]["kv"]["key"] == key
            await socket.send_bytes(b'{"cancel_request": {"watch_id": 1}}')
            assert (await result(socket))["canceled"]

            # These events are read from the store and sent in parts.
            value = b64encode(b"v" * 700_000).decode()
            for _ in range(3):
                await api.post_v3("kv/put", {"key": "Yw==", "value": value})
            await socket.send_json({"create_request": {"key": "Yw==", "start_revision": 1}})
            assert (await result(socket))["created"]
            values = []
            while len(values) < 3:
                values += [event["kv"]["value"] for event in (await result(socket))["events"]]
            assert values == [value] * 3
            assert await watchers(api) == 2
        assert socket.close_code == WSCloseCode.OK
        while await watchers(api):  # noqa: ASYNC110
            await asyncio.sleep(0)

        lease = (await api.post_v3("lease/grant", {"TTL": 60}))["ID"]
        async with connect(api, "/v3beta/lease/keepalive") as socket:
            for _ in range(100):
                await socket.send_json({"ID": lease})
            assert [(await result(socket))["TTL"] for _ in range(100)] == ["60"] * 100

        async with connect(api, "/v3/maintenance/snapshot") as socket:
            await socket.send_str("{}")
            blobs = [message.json()["result"]["blob"] async for message in socket]
        assert sum(map(len, blobs)) > 700_000
        assert socket.close_code == WSCloseCode.OK
        await until(lambda: api.member.memory.used_bytes == 0)


async def test_the_token_comes_as_a_subprotocol(kind, aiohttp_client):
    async with serving(kind, aiohttp_client) as api:
        await api.post_v3("auth/user/add", {"name": "root", "password": "secret"})
        await api.post_v3("auth/user/grant", {"user": "root", "role": "root"})
        await api.post_v3("auth/enable", {})
        login = await api.post_v3("auth/authenticate", {"name": "root", "password": "secret"})
        for protocols, is_allowed in (
            (("Bearer", login["token"]), True),
            (("Bearer", "wrong.1"), False),
            ((), False),
        ):
            async with connect(api, "/v3/watch", protocols=protocols) as socket:
                assert socket.protocol == ("Bearer" if protocols else None)
                await socket.send_json({"create_request": {"key": "YQ=="}})
                assert ("canceled" not in await result(socket)) is is_allowed


async def test_invalid_messages_close_the_connection_with_a_reason(kind, aiohttp_client):
    async with serving(kind, aiohttp_client, max_request_bytes=1000) as api:
        for text, reason in (("{", "unexpected EOF"), ("," * 50_001, "too many values")):
            async with connect(api, "/v3/watch") as socket:
                await socket.send_json({"create_request": {"key": "YQ=="}})
                await result(socket)
                await socket.send_str(text)
                assert reason in (await socket.receive_json())["error"]["message"]
                assert (await socket.receive()).type is WSMsgType.CLOSE
        async with connect(api, "/v3/watch") as socket:
            await socket.send_str(" " * (api.member.v3.max_body + 1))
            closing = await socket.receive()
            # aiohttp closes with unread input, so the reset may overtake its close frame.
            assert closing.data == WSCloseCode.MESSAGE_TOO_BIG or (
                kind == MOUNTED and socket.closed
            )
        assert await watchers(api) == 0


async def test_the_handshake_is_checked(kind, aiohttp_client):
    async with serving(kind, aiohttp_client, cors="http://a.example:80") as api:
        for changes, status in (
            ({"Sec-WebSocket-Version": "12"}, 400),
            ({"Sec-WebSocket-Key": "short"}, 400),
            ({"Origin": "http://b.example:80"}, 403),
            ({"Origin": "http://a.example:80"}, 101),
            ({"Origin": str(api.origin)}, 101),
        ):
            response = await api.request("GET", "/v3/watch", headers=HANDSHAKE | changes)
            response.close()
            assert response.status == status, changes
        assert (await api.request("GET", "/v3/kv/range", headers=HANDSHAKE)).status == 405


async def test_fragments_pings_and_a_lost_connection(kind, aiohttp_client):
    async with serving(kind, aiohttp_client) as api:
        reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
        writer.write(request_bytes("GET", f"{api.prefix}/v3/watch", HANDSHAKE))
        assert b": s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n" in await reader.readuntil(b"\r\n\r\n")
        writer.write(
            masked_frame(0x01, b'{"create_request":')  # The first fragment of a text.
            + masked_frame(0x89, b"hi")  # A ping.
            + masked_frame(0x80, b'{"key":"YQ=="}}')  # The last fragment.
        )
        assert await reader.readexactly(4) == b"\x8a\x02hi"  # The pong.
        await reader.readuntil(b'"created":true')
        assert await watchers(api) == 1
        writer.transport.abort()
        while await watchers(api):  # noqa: ASYNC110
            await asyncio.sleep(0)
