"""This module wraps a v3 client with the few operations that an import needs from a server."""

from base64 import b64decode
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from typing import Any, BinaryIO, Final, TypeVar

from vard_http.client.requests import Call, json_request
from vard_http.client.v3 import Client, KeyValue, Refused, V3Missing, keys
from vard_http.client.v3.messages import LineSplitter, read_stream_message, rpc_call

T = TypeVar("T")

_SMALLEST_KEY: Final = b"\0"
_NO_RANGE_END: Final = b"\0"
"""As `range_end`, a zero byte selects all keys from `key` on."""


class V3Server:
    """A V3Server calls one server's JSON gateway, and adds the server's URL to errors."""

    def __init__(self, client: Client) -> None:
        """Probes the server. Raises V3Missing, or Refused if it denies the client access."""
        self.url = client.endpoints[0]
        self._client = client
        self.revision()

    def rpc(self, path: str, **message: Any) -> Mapping[str, Any]:
        """Calls a method and returns its response. Raises Refused, V3Missing and ClientError."""
        return self.call(rpc_call(path, message))

    def call(self, call: Call[T]) -> T:
        """Sends a call and returns its result. Raises the errors of `rpc` and of the call."""
        try:
            return self._client.call(call)
        except Refused as error:
            raise Refused(f"{self.url}: {error}", error.code) from None
        except V3Missing:
            raise V3Missing(f"{self.url} has no v3 API") from None

    @property
    def is_authenticated(self) -> bool:
        """Returns whether the server has authentication enabled and the client has logged in."""
        return bool(self._client.api.token)

    @property
    def accepts_password_hashes(self) -> bool:
        """Returns whether the server is vard_http, which can add a user by a password hash."""
        return self._client.request("POST", "/vard/backup").status != HTTPStatus.NOT_FOUND

    def download(self, file: BinaryIO) -> None:
        """Writes the server's database to `file`, as `etcdctl snapshot save` does."""
        request = json_request("POST", "/v3/maintenance/snapshot", {})
        lines = LineSplitter()
        for piece in self._client.stream(request, self.url):
            for line in lines.feed(piece):
                try:
                    file.write(b64decode(read_stream_message(line).get("blob", "")))
                except Refused as error:
                    raise Refused(f"{self.url}: {error}", error.code) from None

    def all_keys(self) -> Iterator[KeyValue]:
        """Yields all keys in order, at one revision. Raises Refused if that gets compacted."""
        start: bytes | None = _SMALLEST_KEY
        revision = 0
        while start is not None:
            page = self.call(keys.read_page(start, _NO_RANGE_END, revision))
            yield from page.keys
            start = page.next
            revision = revision or page.revision

    def revision(self) -> int:
        """Returns the server's current revision."""
        return self.call(keys.read_page(_SMALLEST_KEY, b"", 0)).revision
