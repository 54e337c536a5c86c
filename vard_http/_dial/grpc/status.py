"""How a call ends."""

import re
from collections.abc import Mapping
from urllib.parse import unquote

from vard_http._util.grpc_codes import Code as Code


class CallFailed(Exception):
    """The server's status, or the channel's own: UNAVAILABLE for a failed connection.

    Unless `sent` is true, the server has not acted on the call, so even a write may be repeated.
    """

    def __init__(self, code: int, text: str, *, sent: bool = True) -> None:
        super().__init__(text)
        self.code = code
        self.sent = sent


def failure_in(metadata: Mapping[str, str]) -> CallFailed | None:
    """Returns the error in a response's headers and trailers, or None if they report success."""
    code = metadata.get("grpc-status", "")
    if not re.fullmatch("[0-9]{1,9}", code):
        text = f"the response has no gRPC status (HTTP status {metadata.get(':status')})"
        return CallFailed(Code.UNAVAILABLE, text)
    if int(code) == Code.OK:
        return None
    return CallFailed(int(code), unquote(metadata.get("grpc-message", "")) or f"status {code}")
