"""The member ID of the CORRUPT alarm with which a hand-back fences a cluster. It is a format."""

from typing import Final

NONCE_BITS: Final = 32

NOTICE_SECONDS: Final = 1.5
"""A member announces the removal of a fence for this long. vardctl waits 2 s, etcdctl 5 s."""

SKIP_NOTICE: Final = "vard-skip-notice"
"""The gRPC metadata key with which the owner of a fence has it removed at once."""

_MARK: Final = 0x6261636B
"""The upper half of the ID is "back" in ASCII."""


def hand_back_fence(nonce: int) -> int:
    """Returns the member ID of the alarm that fences a cluster for one hand-back.

    The nonce tells an etcd with this hand-back's snapshot from one with an earlier snapshot.
    """
    return _MARK << NONCE_BITS | nonce


def notice_of_removal(fence: int) -> int:
    """Returns the ID of the second fence that announces the removal of `fence`.

    Each is the other's notice, so a disarm may begin with either.
    """
    return fence ^ 1


def is_hand_back_fence(member_id: int) -> bool:
    return member_id >> NONCE_BITS == _MARK
