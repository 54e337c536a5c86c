"""Formats and parses lease IDs, and looks up the time that many keys have left."""

from typing import Final

from vard_http.client import v3

_INT64_RANGE: Final = range(-(1 << 63), 1 << 63)


def format_lease(lease: int) -> str:
    """Returns a lease ID as etcdctl prints it."""
    return f"{lease:016x}"


def parse_lease(text: str) -> int:
    """Returns the lease ID that `text` has in hexadecimal. Raises ValueError."""
    try:
        lease = int(text, 16)
    except ValueError:
        lease = 0
    if not lease or lease not in _INT64_RANGE:
        raise ValueError("a lease ID is a hexadecimal int64 other than 0")
    return lease


class LeaseTtls:
    """Requests the remaining time of each lease once, however many keys share it."""

    def __init__(self, client: v3.Client) -> None:
        self._client = client
        self._ttls: dict[int, int | None] = {0: None}

    def of(self, lease: int) -> int | None:
        """Returns the seconds left, at least 1, or None for no lease or one that has ended."""
        if lease not in self._ttls:
            status = self._client.time_to_live(lease)
            self._ttls[lease] = None if status is None else max(status.ttl, 1)
        return self._ttls[lease]
