"""Sends requests to a member's client port, by gRPC and by HTTP/1.1."""

import asyncio
import json
from contextlib import asynccontextmanager, closing

from tests.simulation.durability import require
from vard_http.dial.grpc import CallFailed, Channel, ChannelSettings, Code
from vard_http.dial.http import HttpClient, Request
from vard_http.pb import administration as admin
from vard_http.pb import messages as pb

TIMEOUT_SECONDS = 10
PASSWORD = "secret"

_ROOT = ("Authorization", "Basic cm9vdDpzZWNyZXQ=")  # root:secret
_NEEDS_LOGIN = ("user name is empty", "invalid auth token", "revision of auth store is old")


class Failed(Exception):
    """The request was rejected, or its outcome is unknown."""


class Api:
    def __init__(self, timeout_seconds=TIMEOUT_SECONDS):
        self._timeout_seconds = timeout_seconds
        self._http = HttpClient(None)
        self._channels = {}
        self._metadata = {}

    async def call(self, host, method, request, response_type=pb.Headed):
        async with self.stream(host, method, response_type) as call:
            await call.send(request, last=True)
            response = await call.receive()
            await call.receive()  # This reads the status.
            return response

    @asynccontextmanager
    async def stream(self, host, method, response_type):
        """The call reaches the member that runs on `host` now, or fails."""
        path = f"/{method}" if "." in method else f"/etcdserverpb.{method}"
        member = host.member
        try:
            async with asyncio.timeout(self._timeout_seconds):
                channel = self._channels.get(member)
                if channel is None or not channel.is_open:
                    channel = await Channel.open(host.client_url, ChannelSettings())
                    _require_same(host, member)
                    self._channels[member] = channel
                async with channel.stream(
                    path, response_type, metadata=self._metadata.get(member)
                ) as call:
                    yield call
        except TimeoutError:
            raise Failed("timed out") from None
        except CallFailed as error:
            require(error.code != Code.INTERNAL, "no_internal_error", f"{method}: {error}")
            if any(text in str(error) for text in _NEEDS_LOGIN):
                self._metadata.pop(member, None)
                login = admin.AuthenticateRequest("root", PASSWORD)
                reply = await self.call(
                    host, "Auth/Authenticate", login, admin.AuthenticateResponse
                )
                self._metadata[member] = {"token": reply.token}
            raise Failed(str(error)) from None

    async def request(self, host, method, target, body=None, *, allow=()):
        """`body` is a form or a dictionary. Returns the body, if the status is 2xx or allowed."""
        async with self.open(host, method, target, body) as response:
            content = await response.read(1 << 30)
        if response.status >= 300 and response.status not in allow:
            raise Failed(f"status {response.status}: {content!r}")
        return content

    @asynccontextmanager
    async def open(self, host, method, target, body=None):
        member = host.member
        headers = [_ROOT]
        if target.startswith("/v3"):
            headers = [("Authorization", each) for each in self._metadata.get(member, {}).values()]
        if isinstance(body, dict):
            body = json.dumps(body)
            headers.append(("Content-Type", "application/json"))
        elif body is not None:
            headers.append(("Content-Type", "application/x-www-form-urlencoded"))
        request = Request(method, host.client_url, target, headers, body and body.encode())
        try:
            async with asyncio.timeout(self._timeout_seconds):
                response = await self._http.send(request)
                with closing(response):
                    _require_same(host, member)
                    yield response
        except OSError as error:
            raise Failed(repr(error)) from None


def _require_same(host, member):
    """A checker notes a member's history before a request, and another may have another."""
    if host.member is not member:
        raise Failed("the member has restarted")
