"""This module sends calls to the JSON gateway of etcd's v3 API, and manages the auth token."""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar

from vard_http.client.endpoints import Endpoints
from vard_http.client.errors import ClientError
from vard_http.client.exchange import Operation, exchange
from vard_http.client.model import Response
from vard_http.client.requests import Call, Request, json_request

INVALID_ARGUMENT = 3
PERMISSION_DENIED = 7
AUTH_NOT_ENABLED = 9
COMPACTED = 11
"""These are gRPC status codes. etcd uses FailedPrecondition (9) when auth is not enabled, and
OutOfRange (11) for a compacted revision."""


class Refused(ClientError):
    """The v3 API responded with an error. `code` is the gRPC status code."""

    def __init__(self, text: str, code: int) -> None:
        super().__init__(text)
        self.code = code

    @property
    def lease_exists(self) -> bool:
        """Returns whether a lease could not be granted because its ID is already in use."""
        return "lease already exists" in str(self)


class V3Missing(ClientError):
    """The server has no v3 API."""


class KeyValue(NamedTuple):
    """A KeyValue is a v3 key. `revision` is its mod revision, and `created` its create revision."""

    key: bytes
    value: bytes
    lease: int
    revision: int
    created: int

    @property
    def name(self) -> str:
        """Returns the key as a string."""
        return self.key.decode(errors="surrogateescape")

    @property
    def text(self) -> str:
        """Returns the value as a string."""
        return self.value.decode(errors="surrogateescape")


def rpc_call(
    path: str, message: Mapping[str, Any], token: str | None = None, *, repeatable: bool = True
) -> Call[Mapping[str, Any]]:
    """Builds the call for a method such as `kv/range`. Its result is the response message.

    A call that is not `repeatable` fails over only if it has certainly not been applied. The call
    raises Refused, V3Missing, ClusterUnavailable and OutcomeUnknown.
    """
    call = Call(json_request("POST", f"/v3/{path}", message, token=token), read_response)
    return call.repeatable() if repeatable else call


def read_response(response: Response) -> Mapping[str, Any]:
    """Returns the message in a response. Raises Refused and V3Missing."""
    # etcd also uses 404 for a lease that does not exist, but then with a JSON body.
    if response.status == HTTPStatus.NOT_FOUND and not response.body.startswith(b"{"):
        raise V3Missing("there is no v3 API")
    body: Mapping[str, Any] = response.json()
    if response.status != HTTPStatus.OK:
        raise Refused(str(body.get("message")), int(body.get("code", 0)))
    return body


def to_base64(data: bytes) -> str:
    """Encodes bytes as the JSON gateway expects them."""
    return b64encode(data).decode()


def read_keys(kvs: Iterable[Mapping[str, Any]]) -> Iterator[KeyValue]:
    """Decodes the key-value pairs of a response or an event."""
    for kv in kvs:
        yield KeyValue(
            b64decode(kv["key"]),
            b64decode(kv.get("value", "")),
            int(kv.get("lease", 0)),
            int(kv["mod_revision"]),
            int(kv.get("create_revision", 0)),
        )


class LineSplitter:
    """A LineSplitter splits a streamed body into lines, each of which is one JSON message."""

    def __init__(self) -> None:
        self._partial_line: list[bytes] = []

    def feed(self, piece: bytes) -> list[bytes]:
        """Returns the lines that `piece` completes."""
        first, *others = piece.split(b"\n")
        self._partial_line.append(first)
        if not others:
            return []
        lines = [b"".join(self._partial_line), *others[:-1]]
        self._partial_line = others[-1:]
        return lines


T = TypeVar("T")

_STALE_TOKEN_MESSAGES = (
    "invalid auth token",
    "revision of auth store is old",
    "user name is empty",
)


class Api:
    """An Api sends v3 calls with an auth token, and logs in when it needs a new one.

    `login` is a name and a password, or None for a client without credentials.
    """

    def __init__(self, endpoints: Endpoints, login: tuple[str, str] | None) -> None:
        self.endpoints = endpoints
        self.token: str | None = "" if login is None else None
        """The auth token: None before the first login, and empty if none is needed."""
        self._login = login

    def exchange(self, call: Call[T], timeout: float | None = None) -> Operation[T]:
        """Sends a call and returns its result. Logs in and retries once if the token is stale."""
        if self.token is not None or call.request.token is not None:
            signed = replace(call, request=self.signed(call.request))
            try:
                return (yield from exchange(signed, self.endpoints, timeout))
            except Refused as error:
                if call.request.token is not None or not self.is_stale_token(error):
                    raise
        yield from self.log_in()
        signed = replace(call, request=self.signed(call.request))
        return (yield from exchange(signed, self.endpoints, timeout))

    def signed(self, request: Request) -> Request:
        """Returns the request with the current token, unless it already has a token."""
        return request if request.token is not None else replace(request, token=self.token)

    def rpc(
        self, path: str, message: Mapping[str, Any], timeout: float | None = None
    ) -> Operation[Mapping[str, Any]]:
        """Calls a method that is safe to repeat, and returns the response message."""
        return self.exchange(rpc_call(path, message), timeout)

    def is_stale_token(self, error: Refused) -> bool:
        """Returns whether logging in again may resolve the error."""
        return self._login is not None and any(
            message in str(error) for message in _STALE_TOKEN_MESSAGES
        )

    def log_in(self) -> Operation[None]:
        """Obtains a new token, which is empty if the cluster has authentication disabled."""
        assert self._login is not None
        name, password = self._login
        call = rpc_call("auth/authenticate", {"name": name, "password": password}, "")
        try:
            self.token = (yield from exchange(call, self.endpoints))["token"]
        except Refused as error:
            if error.code != AUTH_NOT_ENABLED:
                raise
            self.token = ""

    ask = rpc  # the name in earlier releases

    def forgives(self, refusal: Refused) -> bool:
        """Calls `is_stale_token`, which had this name in earlier releases."""
        return self.is_stale_token(refusal)


# Earlier releases used these names, and programs may still import them.
ask = rpc_call
read_answer = read_response
text = to_base64
Lines = LineSplitter
INVALID = INVALID_ARGUMENT
DENIED = PERMISSION_DENIED
NO_USERS = AUTH_NOT_ENABLED
