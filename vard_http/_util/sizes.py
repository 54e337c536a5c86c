"""The largest things that a member accepts, beside the limits of the steps that come later.

Each limit leaves room for those above it, and the last stays below SQLite's 10^9 bytes for a value.
They do not follow a flag, because members may differ in their flags, and data outlives them.
"""

from typing import Final

MAX_PEER_URLS_BYTES: Final = 4096
"""A member sends all its peer URLs in the handshake, whose head is limited to 8 KiB."""

MAX_ACCOUNT_BYTES: Final = 128 << 20
"""A user or role is one record, which grows with each grant. A snapshot can hold it three times."""

MAX_REQUEST_BYTES_CEILING: Final = 256 << 20
"""A higher --max-request-bytes counts as this."""

MAX_COMMAND_BYTES: Final = 384 << 20
"""A request is larger in the log, where it has its user and the names of its fields."""

MAX_MESSAGE_BYTES: Final = 512 << 20
"""Limits a frame between peers and a part of a backup. etcd's peers have the same limit."""

LARGE_MESSAGES: Final = "large messages 0.8.0"
"""A member publishes this with its command kinds. Without it, 0.13 sends less at a time."""
