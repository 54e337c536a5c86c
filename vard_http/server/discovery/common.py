"""This module defines the result type and the errors that service.py and srv.py share."""

from collections.abc import Mapping

Members = Mapping[str, tuple[str, ...]]
"""Maps each member's name to its peer URLs, as --initial-cluster does."""


class DiscoveryError(Exception):
    """Raised when discovery has failed and a retry would not help. The message is etcd's."""


class ClusterFull(DiscoveryError):
    """Raised when the cluster already has its full number of registered members."""
