"""The member ID of the CORRUPT alarm with which a hand-back fences a cluster. It is a format."""

from typing import Final

NONCE_BITS: Final = 32

OWNER_METADATA: Final = "vard-skip-notice"
"""A member removes a hand-back's fence only for a request with this gRPC metadata key.

It is no secret, and only tells `vardctl` from `etcdctl`.
"""

STRICT_FENCES: Final = "fences 0.13.0"
"""A member publishes this if it demands OWNER_METADATA, and promotes only on a watched fence.

It is listed with the kinds of commands, but no entry of the log has it.
"""

_MARK: Final = 0x6261636B
"""The upper half of the ID is "back" in ASCII."""


def hand_back_fence(nonce: int) -> int:
    """Returns the member ID of the alarm that fences a cluster for one hand-back.

    The nonce tells an etcd with this hand-back's snapshot from one with an earlier snapshot.
    """
    return _MARK << NONCE_BITS | nonce


def alarms_of_hand_back(fence: int) -> tuple[int, int]:
    """Returns the IDs of all alarms that a hand-back may leave, with its fence last.

    Data that 0.11 or 0.12 has written holds the first if a disarm was cancelled.
    """
    return fence ^ 1, fence


def is_hand_back_fence(member_id: int) -> bool:
    return member_id >> NONCE_BITS == _MARK
