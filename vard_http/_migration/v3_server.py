"""Wraps a v3 client with the few operations that an import needs from a server."""

from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property, partial
from http import HTTPStatus
from itertools import chain
from typing import Any, BinaryIO, Final

from vard_http._util import clocks
from vard_http.client import ApiError
from vard_http.client.model import Response
from vard_http.client.requests import Call, json_request
from vard_http.client.v3 import Client, KeyValue, Refused, V3Missing, keys
from vard_http.client.v3._paging import Pager
from vard_http.client.v3.messages import (
    COMPACTED,
    PERMISSION_DENIED,
    UNKNOWN,
    CommonNameRejected,
    LineSplitter,
    read_stream_message,
    rpc_call,
)

_SMALLEST_KEY: Final = b"\0"
_NO_RANGE_END: Final = b"\0"
"""As `range_end`, a zero byte selects all keys from `key` on."""

_OVERLOADED: Final = "too many requests"
_OVERLOAD_DELAYS_SECONDS: Final = (0.1, 0.3, 1, 3, 5, 10, 10, 30)

_LIMIT_MESSAGES: Final = {
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE: "the request is too large",
    HTTPStatus.TOO_MANY_REQUESTS: _OVERLOADED,
}

_QUOTA_ADVICE: Final = (
    "; raise its --quota-backend-bytes or free space, run `etcdctl alarm disarm`, and then run this"
    " again: it resumes where it stopped"
)


class V3Server:
    """Calls one server's v3 API, and adds the server's URL to errors."""

    def __init__(self, client: Client) -> None:
        """Probes the server. Raises V3Missing, or Refused if it denies the client access."""
        self.url = client.endpoints[0]
        self._client = client
        self.revision()

    def rpc(self, path: str, **message: Any) -> Mapping[str, Any]:
        """Calls a method and returns its response. Raises Refused, V3Missing and ClientError."""
        return self.call(rpc_call(path, message))

    def call[T](self, call: Call[T]) -> T:
        """Sends a call and returns its result. Raises the errors of `rpc` and of the call.

        While the server rejects the call as overloaded, it is repeated at growing intervals.
        """
        delays = iter(_OVERLOAD_DELAYS_SECONDS)
        while True:
            try:
                return self._client.call(replace(call, read=partial(_read_response, call)))
            except Refused as error:
                delay = next(delays, None)
                if delay is None or _OVERLOADED not in str(error).lower():
                    raise self._explain(error) from None
            except V3Missing:
                raise V3Missing(f"{self.url} has no v3 API") from None
            clocks.sleep(delay)

    def _explain(self, error: Refused) -> Refused:
        advice = _QUOTA_ADVICE if "database space exceeded" in str(error) else ""
        return Refused(f"{self.url}: {error}{advice}", error.code)

    @property
    def is_authenticated(self) -> bool:
        """Returns whether the server has authentication enabled and knows the client's user."""
        if self._client.api.token:
            return True
        # Only with auth enabled does the JSON gateway reject a certificate that names a user.
        call = rpc_call("maintenance/status", {})
        try:
            self._client.call(replace(call, request=replace(call.request, json_only=True)))
        except Refused as error:
            return isinstance(error, CommonNameRejected)
        return False

    @cached_property
    def accepts_password_hashes(self) -> bool:
        """Returns whether the server is vard_http, which can add a user by a password hash."""
        return self._client.request("POST", "/vard/backup").status != HTTPStatus.NOT_FOUND

    def download(self, file: BinaryIO) -> None:
        """Writes the server's database to `file`, as `etcdctl snapshot save` does."""
        try:
            file.writelines(self.snapshot())
        except Refused as error:
            # Up to etcd 3.5, a stream can report a token that has ended with status 200.
            if not self._client.api.is_stale_token(error):
                raise
            self.revision()  # This logs in again.
            file.seek(0)
            file.truncate()
            file.writelines(self.snapshot())

    def snapshot(self, endpoint: str | None = None) -> Iterator[bytes]:
        """Yields the server's database in pieces, followed by its SHA-256."""
        request = json_request("POST", "/v3/maintenance/snapshot", {})
        try:
            for line in _lines(self._client.stream(request, endpoint or self.url)):
                yield b64decode(read_stream_message(line).get("blob", ""))
        except Refused as error:
            raise self._explain(error) from None
        except ApiError as error:
            code = PERMISSION_DENIED if "permission denied" in str(error) else UNKNOWN
            raise self._explain(Refused(str(error), code)) from None

    def all_keys(self) -> Iterator[KeyValue]:
        """Yields all keys in order, at one revision, or after a compaction at the then current one.

        Starting over instead would never end if the scan is slower than the compactions.
        """
        pager = Pager(_SMALLEST_KEY, _NO_RANGE_END)
        while pager.start is not None:
            try:
                with pager.shrinking():
                    yield from pager.accept(self.call(pager.next_call()))
            except Refused as error:
                if error.code != COMPACTED or not pager.revision:
                    raise
                pager.revision = 0

    def revision(self) -> int:
        """Returns the server's current revision."""
        return self.call(keys.read_page(_SMALLEST_KEY, b"", 0)).revision


def _read_response[T](call: Call[T], response: Response) -> T:
    """Reads a call's response. A proxy reports its own limits with a status and no JSON."""
    if response.status in _LIMIT_MESSAGES and not response.body.startswith(b"{"):
        raise Refused(_LIMIT_MESSAGES[HTTPStatus(response.status)], UNKNOWN)
    return call.read(response)


def _lines(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the lines of a stream. Up to etcd 3.5, an error at its end has no line break."""
    splitter = LineSplitter()
    for piece in chain(pieces, [b"\n"]):
        yield from filter(None, splitter.feed(piece))
