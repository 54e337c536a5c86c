"""Decides whether the Helm chart may restart or delete its pods, without I/O.

A StatefulSet replaces its pods from the highest ordinal down, and waits for each to become ready.
It ignores both the pods below that one and the disruption budget.
"""

from collections.abc import Mapping, Sequence, Set
from typing import Final, NamedTuple, Self
from urllib.parse import urlsplit

from vard_http._resize.messages import NoReply, Replies, Reply, from_leader

_OVERRIDE: Final = "To override this check, give Helm --no-hooks, but do not lower replicaCount"


class Rollout(NamedTuple):
    restarts_pods: bool
    previous_size: int
    delete_command: str
    """Deletes all pods. It is empty if their data would go with them."""

    @classmethod
    def from_variables(cls, variables: Mapping[str, str]) -> Self | None:
        """Reads what the chart's hook.yaml sets."""
        if "ROLLOUT_CHECKSUM" not in variables:
            return None
        return cls(
            variables["ROLLOUT_CHECKSUM"] != variables.get("ROLLOUT_PREVIOUS_CHECKSUM"),
            variables.get("ROLLOUT_PREVIOUS_CLUSTER", "").count("="),
            variables.get("ROLLOUT_DELETE_COMMAND", ""),
        )


def refusal(rollout: Rollout, keep: Sequence[str], ready: Set[str], replies: Replies) -> str | None:
    """Returns why the rollout must not go ahead, or None if it may.

    `keep` has the peer URLs of the pods that stay or are added, by ordinal.
    """
    has_reply = any(isinstance(reply, Reply) for reply in replies.values())
    shrinks = rollout.previous_size > len(keep)
    if shrinks and not has_reply:
        return (
            "no member responds, so none can be removed, and the rest could lack a quorum. Keep"
            f" replicaCount at {rollout.previous_size} until the pods are ready. If this cluster"
            " has never started, give Helm --no-hooks, and then delete the pods"
        )
    # An earlier rollout may be waiting for one of the pods that leave.
    may_restart = rollout.restarts_pods or shrinks
    # Without a ready pod there is no quorum to lose, and a single member has to restart anyway.
    if not (may_restart and ready and len(keep) > 1):
        return None
    if not from_leader(replies):
        return _without_leader(ready, replies)
    for ordinal, url in reversed(list(enumerate(keep))):
        down = [lower_url for lower_url in keep[:ordinal] if lower_url not in ready]
        if url in ready and 2 * (len(down) + 1) >= len(keep):
            return (
                f"restarting {_pod(url)} would cost the quorum. Repair"
                f" {' and '.join(map(_pod, down))} first. If this change is the repair, see"
                f" docs/guides/helm.md#change-one-pod-first. {_OVERRIDE}"
            )
    return None


def _without_leader(ready: Set[str], replies: Replies) -> str:
    for url, reply in replies.items():
        if url in ready and isinstance(reply, NoReply):
            return (
                f"{_pod(url)} is ready, but a new pod could not reach it ({reply.cause!r}). The"
                " Secret of auth.peer must exist, and old and new pods must trust each other's"
                f" certificates: see docs/guides/helm.md#change-the-peers-ca. {_OVERRIDE}"
            )
    return "the members are electing a leader; try again"


def advice(rollout: Rollout, ready: Set[str]) -> str | None:
    if ready or not (rollout.previous_size and rollout.delete_command):
        return None
    return (
        "No member is ready, so Kubernetes may replace only the last pod. If they stay so after"
        f" Helm has applied this change, run `{rollout.delete_command}`. The volumes are kept."
    )


def _pod(url: str) -> str:
    return str(urlsplit(url).hostname).partition(".")[0]
