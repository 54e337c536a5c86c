"""Sends calls to the JSON gateway of etcd's v3 API, and manages the auth token."""

import json
from base64 import b64encode
from binascii import a2b_base64
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Any, NamedTuple

from vard_http._util.grpc_codes import Code
from vard_http.client._error_texts import ErrorText
from vard_http.client.errors import ApiError, ClientError, InvalidAnswer
from vard_http.client.model import Response
from vard_http.client.requests import Call, Request, json_request
from vard_http.client.transport.connections import COMMON_NAME_REJECTION
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import BodyReader, Operation, exchange

UNKNOWN = Code.UNKNOWN.value
INVALID_ARGUMENT = Code.INVALID_ARGUMENT.value
NOT_FOUND = Code.NOT_FOUND.value
PERMISSION_DENIED = Code.PERMISSION_DENIED.value
AUTH_NOT_ENABLED = Code.FAILED_PRECONDITION.value
COMPACTED = Code.OUT_OF_RANGE.value

_TRANSIENT_CODES = (
    Code.CANCELLED,
    Code.UNKNOWN,
    Code.DEADLINE_EXCEEDED,
    Code.RESOURCE_EXHAUSTED,
    Code.INTERNAL,
    Code.UNAVAILABLE,
)
"""A member that is stopping, overloaded or without a leader responds with one of these."""

_MAX_QUOTED_BYTES = 200


class Refused(ClientError):
    """The v3 API responded with an error. `code` is the gRPC status code."""

    def __init__(self, text: str, code: int) -> None:
        super().__init__(text)
        self.code = code

    @property
    def lease_exists(self) -> bool:
        """Returns whether a lease could not be granted because its ID is already in use."""
        return ErrorText.LEASE_EXISTS.matches(self)

    @property
    def is_transient(self) -> bool:
        """Returns whether the error is about the member's state, so that a retry may succeed."""
        return self.code in _TRANSIENT_CODES


class CommonNameRejected(Refused):
    """The JSON gateway has rejected the certificate, and the request could not use gRPC."""


class V3Missing(ClientError):
    """The server has no v3 API."""


class KeyValue(NamedTuple):
    """A v3 key. `revision` is its mod revision, and `created` its create revision."""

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
    """Returns the message in a response, or the first one of a stream.

    Raises Refused, V3Missing and InvalidAnswer.
    """
    not_found = response.status == HTTPStatus.NOT_FOUND
    # etcd also uses 404 for a lease that does not exist, but then with a JSON body.
    if not_found and not response.body.startswith(b"{"):
        raise V3Missing("there is no v3 API")
    if response.body.startswith(COMMON_NAME_REJECTION):
        text = "a certificate with a common name needs gRPC: use a member's own client URL"
        raise CommonNameRejected(text, INVALID_ARGUMENT)
    message = _decode_first_message(response.body)
    error = read_error(message)
    if error is None and response.status != HTTPStatus.OK:
        error = Refused(f"unexpected HTTP status {response.status}", UNKNOWN)
    if error is None:
        return message
    if not_found and str(error) == HTTPStatus.NOT_FOUND.phrase:  # from etcd 3.6 on
        raise V3Missing("there is no v3 API")
    raise error


def read_stream_message(line: bytes) -> Mapping[str, Any]:
    """Returns the result in one line of a stream. Raises Refused and InvalidAnswer."""
    message = _decode_first_message(line)
    if error := read_error(message):
        raise error
    result: Mapping[str, Any] = message.get("result") or {}
    return result


def read_error(message: Mapping[str, Any]) -> Refused | None:
    """Returns the error that a message of the JSON gateway reports, or None.

    A call's error is `{"code": N, "message": T}`, and up to etcd 3.5 also has `"error": T`. A
    stream's error is an object in `error`, which up to etcd 3.5 has `grpc_code` in place of `code`.
    """
    status = message["error"] if isinstance(message.get("error"), dict) else message
    text = status.get("message", status.get("error"))
    code = status.get("grpc_code", status.get("code"))
    if text is None and code is None:
        return None
    return Refused(str(text or f"gRPC status {code}"), code if isinstance(code, int) else UNKNOWN)


def _decode_first_message(body: bytes) -> Mapping[str, Any]:
    """Returns the JSON object at the start of `body`. Raises InvalidAnswer."""
    with suppress(ValueError, RecursionError):
        message, _ = json.JSONDecoder().raw_decode(body.decode(errors="replace").lstrip())
        if isinstance(message, dict):
            return message
    raise InvalidAnswer(f"not a v3 response: {body[:_MAX_QUOTED_BYTES]!r}")


def to_base64(data: bytes) -> str:
    """Encodes bytes as the JSON gateway expects them."""
    return b64encode(data).decode()


def read_keys(kvs: Iterable[Mapping[str, Any]]) -> Iterator[KeyValue]:
    """Decodes the key-value pairs of a response."""
    return map(read_key, kvs)


def read_key(kv: Mapping[str, Any]) -> KeyValue:
    """Decodes one key-value pair of a response or an event."""
    return KeyValue(
        a2b_base64(kv["key"]),
        a2b_base64(kv.get("value", "")),
        int(kv.get("lease", 0)),
        int(kv["mod_revision"]),
        int(kv.get("create_revision", 0)),
    )


class LineSplitter:
    """Splits a streamed body into lines, each of which is one JSON message."""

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


_MAX_LOGINS_PER_CALL = 3
"""A new token can be stale already, because each change of a user or role invalidates JWTs."""


class Api:
    """Sends v3 calls with an auth token, and logs in when it needs a new one.

    `login` is a name and a password, or None for a client without credentials.
    """

    def __init__(self, endpoints: Endpoints, login: tuple[str, str] | None) -> None:
        self.endpoints = endpoints
        self.token: str | None = "" if login is None else None
        """The auth token: None before the first login, and empty if none is needed."""
        self._login = login

    def exchange[T](self, call: Call[T], timeout: float | None = None) -> Operation[T]:
        """Sends a call and returns its result. Logs in and retries if the token is stale."""

        def send(request: Request) -> Operation[T]:
            return exchange(replace(call, request=request), self.endpoints, timeout)

        return self.with_token(call.request, send)

    def with_token[T](
        self, request: Request, send: Callable[[Request], Operation[T]]
    ) -> Operation[T]:
        """Runs `send` with the signed request, and again after a login if the token is stale.

        A member applies no request whose token it rejects, so this is safe for writes too.
        """
        if request.token is not None:
            return (yield from send(request))
        if self.token is None:
            yield from self.log_in()
        for _ in range(_MAX_LOGINS_PER_CALL):
            signed = self.signed(request)
            try:
                return (yield from send(signed))
            except ClientError as error:
                if not self.is_stale_token(error):
                    raise
            if self.token == signed.token:  # otherwise a concurrent call has logged in already
                yield from self.log_in()
        return (yield from send(self.signed(request)))

    def signed(self, request: Request) -> Request:
        """Returns the request with the current token, unless it already has a token."""
        return request if request.token is not None else replace(request, token=self.token)

    def rpc(
        self, path: str, message: Mapping[str, Any], timeout: float | None = None
    ) -> Operation[Mapping[str, Any]]:
        """Calls a method that is safe to repeat, and returns the response message."""
        return self.exchange(rpc_call(path, message), timeout)

    def is_stale_token(self, error: ClientError) -> bool:
        """Returns whether logging in again may resolve the error."""
        if self._login is None:
            return False
        if self.token == "" and ErrorText.PERMISSION_DENIED.matches(error):
            return True  # Auth was enabled after the login, and the certificate names another user.
        return ErrorText.STALE_TOKEN.matches(error) or ErrorText.NO_USER.matches(error)

    def forget_token(self) -> None:
        """Makes the next call log in again, if there are credentials."""
        if self._login is not None:
            self.token = None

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


class AuthenticatedBodyReader:
    """A `BodyReader` that logs in if its token is rejected."""

    def __init__(self, api: Api, endpoint: str, request: Request, timeout: float) -> None:
        self._api = api
        self._endpoint = endpoint
        self._request = request
        self._timeout = timeout

    def start(self) -> Operation[None]:
        # If the rejection is final, `next` raises it, as that of a BodyReader does.
        with suppress(ApiError):
            yield from self._api.with_token(self._request, self._open)

    def next(self) -> Operation[bytes]:
        return self._reader.next()

    def _open(self, request: Request) -> Operation[None]:
        self._reader = BodyReader(self._api.endpoints, self._endpoint, request, self._timeout)
        yield from self._reader.start()
        self._reader.raise_if_rejected()
