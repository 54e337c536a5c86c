"""Keeps etcd's verdicts on a member out of the logs of all other members.

Bitnami's start script deletes a member's data if its log has one of these phrases. Both ends of a
rejected connection log the reason, so the end that it does not concern has to reword it.
"""

from vard_http._peer.handshake import MEMBER_MISMATCH


def for_receiver(reason: str) -> str:
    """Rewords why this member has rejected a connection."""
    return reason.replace("the member has been permanently removed", "the sender was removed")


def for_sender(reason: str) -> str:
    """Rewords why a peer has rejected this member's connection."""
    return reason.replace(MEMBER_MISMATCH, "another member has this URL")
