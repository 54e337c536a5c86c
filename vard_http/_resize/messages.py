"""The requests for a change of size. They are a format between versions."""

from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec

from vard_http._replica.peer_calls import PeerMethod


class Add(msgspec.Struct, frozen=True, tag="add"):
    """Asks for a learner at `peer_urls`, unless a member has them."""

    peer_urls: tuple[str, ...]
    others: frozenset[str]
    """The leader must have one of these URLs. A stale DNS record can lead to another cluster."""


class Remove(msgspec.Struct, frozen=True, tag="remove"):
    """Asks for the next step towards a cluster without members at these URLs."""

    leaving: frozenset[str]
    kept: frozenset[str] | None = None
    """If given, nothing is removed while a member is in neither set."""


class Query(msgspec.Struct, frozen=True):
    change: Add | Remove


class Reply(msgspec.Struct, frozen=True):
    is_done: bool
    """The membership, as far as this member knows it, is what the query asks for."""
    is_leader: bool = False
    """It led a quorum after the query had arrived, so `is_done` is up to date."""
    refusal: str = ""
    own_urls: tuple[str, ...] = ()
    """The member list has these for the member that replies."""
    members: tuple[tuple[str, ...], ...] = ()
    """The peer URLs of each member that it lists."""


RESIZE: Final = PeerMethod(b"/vard/resize", Query, Reply)


class NoReply(NamedTuple):
    cause: str
    is_absent: bool = False
    """Nothing at this URL can vote: its host does not exist, or its member has no data."""


type Replies = Mapping[str, Reply | NoReply]
"""By peer URL."""


def from_leader(replies: Replies) -> Reply | None:
    received = (reply for reply in replies.values() if isinstance(reply, Reply))
    return next((reply for reply in received if reply.is_leader), None)
