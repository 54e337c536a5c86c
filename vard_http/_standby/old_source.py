"""Compares a promoted cluster with its old source, if that serves again.

Two sites that have swapped roles are each other's old source, so the one that asks may be the
outdated one. Revisions decide: a promotion never lowers them.
"""

from typing import Final, NamedTuple

from vard_http._standby.messages import Comparison, Status


class OwnHistory(NamedTuple):
    """Describes the promoted cluster."""

    cluster_id: int
    promoted_revision: int
    was_forced: bool
    revision: int


def compare(own: OwnHistory, revision: int, status: Status | None) -> Comparison:
    """Returns how the old source relates to the promoted cluster.

    `revision` is the old source's. It has a `status` only if it is vard_http.
    """
    if (
        status is not None
        and status.source_id == own.cluster_id
        and status.promoted_revision > own.promoted_revision
    ):
        return "successor"
    if revision <= own.promoted_revision:
        return "given up" if own.was_forced else "outdated"
    return "ahead" if own.revision == own.promoted_revision and not own.was_forced else "diverged"


_KEEP_BOTH: Final = "back up both clusters, and stop the one whose writes you give up"
_STOP_THIS: Final = "stop this cluster, keep its data, and move its clients there"

PROBLEMS_AND_ADVICE: Final[dict[Comparison, tuple[str, str]]] = {
    "outdated": (
        "the old source serves again at {url}, with outdated data",
        "stop it, and keep it from starting",
    ),
    "given up": (
        "the old source serves again at {url}, and may have writes that the forced promotion has"
        " given up",
        "stop it, keep it from starting, and keep its data if you want those writes",
    ),
    "successor": (
        "this cluster has been replaced by its old source at {url}, which was promoted later",
        _STOP_THIS,
    ),
    "ahead": ("the old source serves again at {url}, and only it has later writes", _STOP_THIS),
    "diverged": (
        "the old source serves again at {url}, and each side may have writes that the other lacks",
        _KEEP_BOTH,
    ),
    "unknown": (
        "the old source serves again at {url}, and it is unknown which side has the later writes",
        _KEEP_BOTH,
    ),
}
"""The problems reach /metrics as labels, so none has a revision."""
