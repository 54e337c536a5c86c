"""The types, errors and rules that the discovery protocols share."""

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final

from vard_http._config.setting import CLUSTER

DUPLICATE_ID: Final = "discovery: found duplicate id"

Members = Mapping[str, tuple[str, ...]]
"""Maps each member's name to its peer URLs, as --initial-cluster does."""

type Sleep = Callable[[float], Awaitable[object]]

MAX_BACKOFF_DOUBLINGS: Final = 8
"""The delay between retries grows from 2 to 256 seconds. As in etcd, retries never end."""


class DiscoveryError(Exception):
    """Raised when discovery has failed and a retry would not help. The message is etcd's."""


class ClusterFull(DiscoveryError):
    """Raised when the cluster already has its full number of registered members."""


class ServiceDown(Exception):
    """Raised when the discovery service is unreachable or has no leader. A retry may succeed."""


def retry_delay_seconds(failures: int) -> int:
    """Returns how long to wait after this many consecutive failures."""
    return 1 << min(failures, MAX_BACKOFF_DOUBLINGS)


def parse_size(text: str) -> int:
    """Parses the cluster size, which must be a positive uint64. Raises DiscoveryError."""
    if not re.fullmatch("[0-9]{1,20}", text) or not 0 < int(text) < 1 << 64:
        raise DiscoveryError("discovery: size key is bad")
    return int(text)


def parse_registrations(values: Iterable[str], size: int, invalid_url_text: str) -> Members:
    """Parses `size` values of the form `name=url,...`. Raises DiscoveryError."""
    try:
        members: Members = CLUSTER.parse(",".join(values))
    except ValueError as error:
        raise DiscoveryError(invalid_url_text) from error
    if len(members) != size:
        raise DiscoveryError("discovery: found duplicate name")
    return members
