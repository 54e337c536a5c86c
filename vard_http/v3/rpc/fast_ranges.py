"""This module lets a gRPC connection serve single-key Ranges without creating a call object.

It defines the interface that the services implement for this, and a table with which the
connection recognizes a linearizable single-key Range in one lookup.
"""

from collections.abc import Callable
from typing import Final, Protocol

from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.pb.fast import MAX_ONE_BYTE_VARINT, RANGE_KEY_TAG, SHORT_FIELD_START_BYTES
from vard_http.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES

RANGE_PATH: Final = b"/etcdserverpb.KV/Range"

KEY_OFFSET: Final = MESSAGE_PREFIX_BYTES + SHORT_FIELD_START_BYTES
"""In the HTTP/2 body of a Range with a short key, the key starts at this offset."""


def _bytes_before_key(key_size: int) -> bytes:
    """Returns how the body of a Range starts if it has a key of this size and no other field."""
    message_size = SHORT_FIELD_START_BYTES + key_size
    return message_size.to_bytes(MESSAGE_PREFIX_BYTES) + RANGE_KEY_TAG + bytes([key_size])


LINEARIZABLE_BODY_SIZES: Final = {
    _bytes_before_key(key_size): KEY_OFFSET + key_size
    for key_size in range(1, MAX_ONE_BYTE_VARINT + 1)
}
"""Maps the first KEY_OFFSET bytes of a Range that has only a short key to the size of its body.

Such a Range is linearizable, because it does not set `serializable`.
"""


class RangeFastPath(Protocol):
    """Serves single-key Ranges from bytes to bytes. `services.fastpath.FastPath` implements it."""

    def range_response(self, body: bytes) -> bytes | None:
        """Returns the response body for a request body, or None to use the general path.

        It reads the store's current state, so a linearizable Range needs `confirm` first.
        """

    @property
    def confirm(self) -> Callable[[Callable[[StatusError | None], None]], None]:
        """Calls back with None when the store may be read linearizably, or else with an error."""
