"""Replays the golden records through pytest-aiohttp's client, against `create_app(member)`.

The replays block, so they run in a thread and pass each request to the test's event loop.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Coroutine, Mapping, Sequence
from http import HTTPStatus
from typing import Any

from aiohttp import ClientResponse
from aiohttp.test_utils import TestClient
from yarl import URL

from tests.e2e.conformance import golden
from tests.harness.clients import v3_golden
from tests.harness.clients.http1 import Framing, Head, Response
from tests.harness.clients.v3_messages import GatewayStream, Json, compared_headers
from tests.harness.servers.processes import Server
from tests.harness.servers.readiness import is_ready
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._config import load
from vard_http._server.member import Member


@contextlib.asynccontextmanager
async def running_member(flags: Sequence[str]) -> AsyncIterator[tuple[Member, Server]]:
    """Runs a member in this process. The Server only provides its flags and ports."""
    with Server("vard", extra_flags=flags) as server:
        command = server.command()
        async with Member(
            load(command[command.index("--enable-v2") :], {}), may_be_called=False
        ) as member:
            await asyncio.to_thread(_wait_until_ready, server.port)
            yield member, server


def _wait_until_ready(port: int) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_ready(port, 1, fresh=True):
        assert time.monotonic() < deadline
        time.sleep(0.01)


class BlockingClient:
    """Lets another thread use a TestClient. Create it within the client's event loop.

    `prefix` is the path at which the API is mounted.
    """

    def __init__(self, client: TestClient, prefix: str = "") -> None:
        self._client = client
        self.prefix = prefix
        self.loop = asyncio.get_running_loop()

    def wait(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(TIMEOUT_SECONDS)

    def request(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes | str | None
    ) -> ClientResponse:
        """Sends `target` as it is, and returns once the response's head has arrived."""
        path, _, query = (self.prefix + target).partition("?")
        root = self._client.make_url("/")
        url = URL.build(
            scheme="http", authority=root.authority, path=path, query_string=query, encoded=True
        )

        async def send() -> ClientResponse:
            return await self._client.session.request(
                method,
                url,
                headers=headers,
                data=body.encode() if isinstance(body, str) else body,
                skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type"),
                allow_redirects=False,
            )

        return self.wait(send())

    def close(self, response: ClientResponse) -> None:
        self.loop.call_soon_threadsafe(response.close)


def _head_of(response: ClientResponse) -> Head:
    headers = tuple((name.decode(), value.decode()) for name, value in response.raw_headers)
    return Head("HTTP/1.1", response.status, response.reason or "", headers)


def _without_prefix(prefix: str, head: Head, body: bytes) -> tuple[Head, bytes]:
    """Returns a redirect as etcd, which is not mounted, would send it."""
    headers = dict(head.headers)
    assert headers["Location"].startswith(prefix)
    headers["Location"] = headers["Location"].removeprefix(prefix)
    link = body.replace(f'href="{prefix}'.encode(), b'href="')
    return Head("HTTP/1.1", head.status, head.reason, tuple(headers.items())), link


class _Watch:
    """Provides what `golden.Replay` needs of a `wire.Incoming`."""

    def __init__(self, client: BlockingClient, response: ClientResponse) -> None:
        self.connection = self
        self.body = b""
        self.finished = False
        self._client = client
        self._response = response

    def pump(self, timeout: float) -> bool:
        if self.finished:
            return False
        try:
            data = self._client.wait(asyncio.wait_for(self._response.content.readany(), timeout))
        except TimeoutError:
            return False
        self.body += data
        self.finished = not data
        return True

    def close(self) -> None:
        self._client.close(self._response)


class V2Replay(golden.Replay):
    """Replays a v2 scenario through `client`."""

    def __init__(self, scenario: golden.Scenario, server: Server, client: BlockingClient) -> None:
        super().__init__(scenario, server, None, created=True)
        self._client = client

    def mismatches(self, sleep) -> list[golden.Mismatch]:
        return list(self.run(lambda _: None, sleep))

    def _request(self, request: golden.Request) -> ClientResponse:
        target = self.placeholders.fill(request.path)
        return self._client.request(request.method, target, request.headers, self._body(request))

    def _exchange(self, step: golden.Step) -> str | None:
        for _ in range(step.request.repeat):
            response = self._request(step.request)
            body = self._client.wait(response.read())
        head = _head_of(response)
        if head.status == HTTPStatus.MOVED_PERMANENTLY:
            head, body = _without_prefix(self._client.prefix, head, body)
        return self._compare(step, Response(head, Framing.LENGTH, body))

    def _open(self, step: golden.Step) -> str | None:
        response = self._request(step.request)
        self.watches.append(golden.OpenWatch(step, _Watch(self._client, response)))
        return golden.head_difference(step, _head_of(response))


class _Lines(GatewayStream):
    """Reads a streamed response of the JSON gateway through `client`."""

    def __init__(self, client: BlockingClient, request: Json) -> None:
        self._client = client
        self._stream = client.request("POST", request["path"], request["headers"], request["body"])

    def first(self, expect: int) -> Json:
        response = self._stream
        if response.status != 200:
            return _recorded_form(self._client, response)
        headers = {name: response.headers[name] for name in ("Content-Type", "Transfer-Encoding")}
        return {"status": 200, "headers": headers, **self.read(expect)}

    def read(self, expect: int) -> Json:
        lines = (self._client.wait(self._stream.content.readline()) for _ in range(expect))
        return {"lines": [line.decode() for line in lines]}

    def cancel(self) -> None:
        self._client.close(self._stream)


def _recorded_form(client: BlockingClient, response: ClientResponse) -> Json:
    body = client.wait(response.read()).decode()
    return {"status": response.status, "headers": compared_headers(response.headers), "body": body}


class V3Replay(v3_golden.Replay):
    """Replays the HTTP steps of a v3 scenario through `client`, and the others over gRPC."""

    def __init__(
        self, server: Server, steps: tuple[v3_golden.Step, ...], client: BlockingClient
    ) -> None:
        super().__init__(server, steps)
        self._http = client

    def _execute(self, via: str, request: Json) -> Json:
        if via == "http" and "stream" not in request:
            arguments = (request[name] for name in ("method", "path", "headers", "body"))
            return _recorded_form(self._http, self._http.request(*arguments))
        if via == "http" and request["action"] == "open":
            lines = self._streams[request["stream"]] = _Lines(self._http, request)
            return lines.first(request.get("expect", 0))
        return super()._execute(via, request)
