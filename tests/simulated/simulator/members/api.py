"""Sends requests to a member's client port, by gRPC and by HTTP/1.1."""

import asyncio
import functools
import json
from contextlib import asynccontextmanager, closing

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.unary import UnaryConnection
from tests.simulated.simulator.model.state import kind_of
from vard_http._dial.dialing import create_connection
from vard_http._dial.grpc import CallFailed, Channel, ChannelSettings, Code
from vard_http._dial.http import HttpClient, Request
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode, encode

TIMEOUT_SECONDS = 10
PASSWORD = "secret"
V2_ROOT_TOKEN = "Basic cm9vdDpzZWNyZXQ="  # root:secret

_SMALL_WINDOW = ChannelSettings(window_bytes=2000)
"""A stream whose client pauses then meets backpressure after a few responses."""

_ROOT = ("Authorization", V2_ROOT_TOKEN)
_NEEDS_LOGIN = ("user name is empty", "invalid auth token", "revision of auth store is old")
_MAY_HAVE_AN_EFFECT = ("context deadline", "too many requests", "for learner", "not capable")


class Failed(Exception):
    """Unless `is_rejection`, the outcome of the request is unknown, or it was not sent."""

    def __init__(self, text, code=Code.UNAVAILABLE, *, is_rejection=False):
        super().__init__(text)
        require(code != Code.INTERNAL, "no_internal_error", text)
        is_final = code not in (Code.UNAVAILABLE, Code.CANCELLED, Code.DEADLINE_EXCEEDED)
        is_final &= not any(each in text for each in _MAY_HAVE_AN_EFFECT)
        self.is_rejection = is_rejection or is_final
        self.needs_login = any(each in text for each in _NEEDS_LOGIN)


class Api:
    """A request reaches the member that runs on its host when it is made, or fails."""

    def __init__(self, timeout_seconds=TIMEOUT_SECONDS, *, varies_calls=False):
        self._connect = functools.partial(UnaryConnection, varies_calls=varies_calls)
        self._settings = _SMALL_WINDOW if varies_calls else ChannelSettings()
        self._timeout_seconds = timeout_seconds
        self._http = HttpClient(None)
        self._channels = {}
        self._connections = {}
        self._logging_in = set()

    async def call(self, host, method, request, response_type=None, *, user="root"):
        """If it fails for lack of a valid token, the next call has one."""
        response_type = response_type or _response_type(type(request))
        token = host.site.tokens.get(user)
        try:
            return await self.send(host, method, request, response_type, token)
        except Failed as error:
            if (
                user
                and error.needs_login
                and (host.site, user) not in self._logging_in
                and host.site.tokens.get(user) == token
            ):
                await self._log_in(host, user)
            raise

    async def _log_in(self, host, user):
        host.site.tokens.pop(user, None)
        self._logging_in.add((host.site, user))
        try:
            login = admin.AuthenticateRequest(user, PASSWORD)
            host.site.tokens[user] = (
                await self.call(host, "Auth/Authenticate", login, user="")
            ).token
        finally:
            self._logging_in.discard((host.site, user))

    async def send(self, host, method, request, response_type, token):
        member = host.member
        message = encode(request)
        try:
            async with asyncio.timeout(self._timeout_seconds):
                connection = self._connections.get(member)
                if connection is None or not connection.is_open:
                    _, connection = await create_connection(self._connect, host.address, 2379, None)
                    _require_same(host, member)
                    self._connections[member] = connection
                if connection.is_open and connection.can_send(message):
                    return decode(
                        response_type, await connection.call(_path(method), token, message)
                    )
        except (OSError, CallFailed) as error:
            raise _as_failed(error) from None
        async with self.stream(host, method, response_type, token) as call:
            await call.send(request, last=True)
            response = await call.receive()
            await call.receive()  # This reads the status.
            return response

    @asynccontextmanager
    async def stream(self, host, method, response_type, token=None):
        member = host.member
        metadata = {"token": token} if token else None
        try:
            async with asyncio.timeout(self._timeout_seconds):
                channel = self._channels.get(member)
                if channel is None or not channel.is_open:
                    channel = await Channel.open(host.client_url, self._settings)
                    _require_same(host, member)
                    self._channels[member] = channel
                async with channel.stream(_path(method), response_type, metadata=metadata) as call:
                    yield call
        except (TimeoutError, CallFailed) as error:
            raise _as_failed(error) from None

    async def request(self, host, method, target, body=None, *, allow=(), token=None):
        """`body` is a form or a dictionary. Returns the body, if the status is 2xx or allowed."""
        async with self.open(host, method, target, body, token) as response:
            content = await response.read(1 << 30)
        if response.status >= 300 and response.status not in allow:
            text = f"status {response.status}: {content!r}"
            is_rejection = response.status == 401 or any(each in text for each in _NEEDS_LOGIN)
            raise Failed(text, is_rejection=is_rejection)
        return content

    @asynccontextmanager
    async def open(self, host, method, target, body=None, token=None):
        member = host.member
        headers = [_ROOT]
        if target == "/vard/history" and body["api"] == 3:
            token = token or host.site.tokens.get("root")
            headers = []
        if token or target.startswith("/v3"):
            headers = [("Authorization", token)] if token else []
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


def method_of(request):
    kind = kind_of(request)
    if kind.startswith("Auth"):
        return "Auth/" + kind.replace("AuthUser", "User").replace("AuthRole", "Role")
    if kind.startswith("Lease"):
        return f"Lease/{kind}"
    if kind.startswith("Member"):
        return f"Cluster/{kind}"
    if kind in ("Lock", "Unlock"):
        return f"v3lockpb.Lock/{kind}"
    if kind in ("Campaign", "Proclaim", "Leader", "Resign"):
        return f"v3electionpb.Election/{kind}"
    return {"Compaction": "KV/Compact", "Alarm": "Maintenance/Alarm"}.get(kind, f"KV/{kind}")


def _path(method):
    return f"/{method}" if "." in method else f"/etcdserverpb.{method}"


@functools.cache
def _response_type(request_type):
    name = request_type.__name__.replace("Request", "Response")
    return vars(pb).get(name) or vars(admin).get(name, pb.Headed)


def _as_failed(error):
    if isinstance(error, CallFailed):
        return Failed(str(error), error.code)
    return Failed(str(error) or "timed out")


def _require_same(host, member):
    """A checker notes a member's history before a request, and another may have another."""
    if host.member is not member:
        raise Failed("the member has restarted")
