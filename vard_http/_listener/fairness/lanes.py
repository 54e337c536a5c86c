"""Sorts requests by what they wait for, so that a read never queues behind writes.

A client has a queue and a window for each lane. The lane is guessed from the encoded request. A
wrong guess changes only where the request waits, so cheating gains no more than another window.
"""

import re
from typing import Final, Literal

Lane = Literal["write", "quorum read", "local read"]

WRITE: Final = "write"
"""Also has all requests that are not known to be reads."""
QUORUM_READ: Final = "quorum read"
LOCAL_READ: Final = "local read"

_JSON_SERIALIZABLE: Final = re.compile(rb'"serializable"\s*:\s*true')
_JSON_WRITE: Final = re.compile(rb'"request(_put|Put|_delete_range|DeleteRange)"')

_OTHER_READS: Final = re.compile(
    rb"/(member/list|lease/(leases|timetolive)|vard/(describe|search|slow|traffic|usage|watchers))$"
)
"""These are posted, and may ask other members."""


def path_lane(path: bytes) -> Lane:
    """Returns the lane of a POST or an RPC whose lane does not depend on its content."""
    return QUORUM_READ if _OTHER_READS.search(path) else WRITE


def http_lane(method: bytes, path: bytes, query: bytes, body: bytes | bytearray) -> Lane:
    if path == b"/v3/kv/put":  # Fast path.
        return WRITE
    if method in (b"GET", b"HEAD"):
        return QUORUM_READ if b"quorum=true" in query else LOCAL_READ
    if path.endswith((b"/kv/range", b"/kv/txn")) and not _JSON_WRITE.search(body):
        return LOCAL_READ if _JSON_SERIALIZABLE.search(body) else QUORUM_READ
    return path_lane(path)
