"""Calls of etcd's v3 API, by its JSON gateway, and the token that they are made with."""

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
"""Codes of gRPC, by what etcd means with them."""


class Refused(ClientError):
    """The v3 API answered with an error; `code` is that of gRPC."""

    def __init__(self, text: str, code: int) -> None:
        super().__init__(text)
        self.code = code

    @property
    def lease_exists(self) -> bool:
        """Whether it is about a lease that was to be made, and is there already."""
        return "lease already exists" in str(self)


class V3Missing(ClientError):
    """The server has no v3 API."""


class KeyValue(NamedTuple):
    """A key; `revision` is that of its last change, `created` that of its first."""

    key: bytes
    value: bytes
    lease: int
    revision: int
    created: int

    @property
    def name(self) -> str:
        """The key as text."""
        return self.key.decode(errors="surrogateescape")

    @property
    def text(self) -> str:
        """The value as text."""
        return self.value.decode(errors="surrogateescape")


def rpc_call(
    path: str, message: Mapping[str, Any], token: str | None = None, *, repeatable: bool = True
) -> Call[Mapping[str, Any]]:
    """The answer of a method such as `kv/range`.

    What is not `repeatable` is sent to another endpoint only if it has surely not been carried out.
    Raises Refused, V3Missing, ClusterUnavailable, OutcomeUnknown.
    """
    made = Call(json_request("POST", f"/v3/{path}", message, token=token), read_response)
    return made.repeatable() if repeatable else made


def read_response(response: Response) -> Mapping[str, Any]:
    """The message in an answer. Raises Refused, V3Missing."""
    # With this status etcd also says that a lease is not there.
    if response.status == HTTPStatus.NOT_FOUND and not response.body.startswith(b"{"):
        raise V3Missing("there is no v3 API")
    answer: Mapping[str, Any] = response.json()
    if response.status != HTTPStatus.OK:
        raise Refused(str(answer.get("message")), int(answer.get("code", 0)))
    return answer


def to_base64(data: bytes) -> str:
    """Bytes as they stand in a message."""
    return b64encode(data).decode()


def read_keys(kvs: Iterable[Mapping[str, Any]]) -> Iterator[KeyValue]:
    """The keys in an answer or event."""
    for kv in kvs:
        yield KeyValue(
            b64decode(kv["key"]),
            b64decode(kv.get("value", "")),
            int(kv.get("lease", 0)),
            int(kv["mod_revision"]),
            int(kv.get("create_revision", 0)),
        )


class LineSplitter:
    """Cuts a stream of answers, which comes in pieces, into lines."""

    def __init__(self) -> None:
        self._begun: list[bytes] = []

    def feed(self, piece: bytes) -> list[bytes]:
        """The lines that end in `piece`."""
        first, *others = piece.split(b"\n")
        self._begun.append(first)
        if not others:
            return []
        lines = [b"".join(self._begun), *others[:-1]]
        self._begun = others[-1:]
        return lines


T = TypeVar("T")

_STALE_TOKEN_MESSAGES = (
    "invalid auth token",
    "revision of auth store is old",
    "user name is empty",
)


class Api:
    """`login` is a name and a password, None where nobody has to say who he is."""

    def __init__(self, endpoints: Endpoints, login: tuple[str, str] | None) -> None:
        self.endpoints = endpoints
        self.token: str | None = "" if login is None else None
        self._login = login

    def exchange(self, call: Call[T], timeout: float | None = None) -> Operation[T]:
        """What a call returns or raises; it is made a second time if our token was refused."""
        if self.token is not None or call.request.token is not None:
            signed = replace(call, request=self.signed(call.request))
            try:
                return (yield from exchange(signed, self.endpoints, timeout))
            except Refused as refusal:
                if call.request.token is not None or not self.forgives(refusal):
                    raise
        yield from self.log_in()
        signed = replace(call, request=self.signed(call.request))
        return (yield from exchange(signed, self.endpoints, timeout))

    def signed(self, request: Request) -> Request:
        """With our token, unless it has one."""
        return request if request.token is not None else replace(request, token=self.token)

    def ask(
        self, path: str, message: Mapping[str, Any], timeout: float | None = None
    ) -> Operation[Mapping[str, Any]]:
        """The answer of a method that may be called twice."""
        return self.exchange(rpc_call(path, message), timeout)

    def forgives(self, refusal: Refused) -> bool:
        """Whether another token may do."""
        return self._login is not None and any(why in str(refusal) for why in _STALE_TOKEN_MESSAGES)

    def log_in(self) -> Operation[None]:
        assert self._login is not None
        name, password = self._login
        call = rpc_call("auth/authenticate", {"name": name, "password": password}, "")
        try:
            self.token = (yield from exchange(call, self.endpoints))["token"]
        except Refused as refusal:
            if refusal.code != AUTH_NOT_ENABLED:
                raise
            self.token = ""
