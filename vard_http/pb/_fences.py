"""The member ID of the CORRUPT alarm with which a hand-back fences a cluster. It is a format."""

from typing import Final

NONCE_BITS: Final = 32

_MARK: Final = 0x6261636B
"""The upper half of the ID is "back" in ASCII."""


def hand_back_fence(nonce: int) -> int:
    """The nonce tells an etcd with this hand-back's snapshot from one with an earlier snapshot."""
    return _MARK << NONCE_BITS | nonce


def notice_of_removal(fence: int) -> int:
    """Returns the ID of the second fence that announces the removal of `fence` by hand."""
    return fence ^ 1


def is_hand_back_fence(member_id: int) -> bool:
    return member_id >> NONCE_BITS == _MARK
