"""The role of a cluster that is or was a standby. It is a format of the log and of the store."""

from enum import StrEnum
from typing import Final

import msgspec


class Phase(StrEnum):
    FOLLOWING = "following"
    FENCING = "fencing"
    """The source may have the fence. This is recorded before the fence is raised."""
    DRAINED = "drained"
    """The source is fenced, the copy is complete, and the source may be stopped."""
    ABORTING = "aborting"
    """This is recorded before the fence is removed, so that nothing can be promoted after that."""
    PROMOTED = "promoted"


class SourceMember(msgspec.Struct, frozen=True):
    id: int
    name: str
    client_urls: tuple[str, ...]
    peer_urls: tuple[str, ...]


class StandbyState(msgspec.Struct, frozen=True, kw_only=True):
    serial: int = 0
    """Counts the changes, so that one which was decided from an older state has no effect."""
    phase: Phase = Phase.FOLLOWING
    source_id: int = 0
    source_term: int = 0
    source_members: tuple[SourceMember, ...] = ()
    is_seeded: bool = False
    verified_revision: int = 0
    verified_at_ns: int = 0
    stop_reason: str = ""
    """Once it is set, nothing is followed until an operator resumes. It never names a key."""
    different_keys: tuple[bytes, ...] = ()

    # The latest takeover.
    attempt: int = 0
    discards_v2: bool = False
    stop_urls: tuple[str, ...] = ()
    """The source counts as stopped when all of these refuse connections."""
    sees_peer_ports: bool = False
    """No running member refused peers before the fence, so a refusal shows that it has ended."""
    drained_revision: int = 0
    abort_reason: str = ""

    # Only KIND_STANDBY_STATE may set the following.
    is_paused: bool = False
    source_bytes: int = 0
    copy_bytes: int = 0
    """The sizes of both sides at a time when they had the same data."""
    has_compared_keys_only: bool = False
    """The last verification did not cover past revisions."""
    fence_urls: tuple[str, ...] = ()
    """These reach members without a load balancer, and have accepted the removal of a fence."""
    live_urls: tuple[str, ...] = ()
    """The source responded at these before the fence."""
    wait_ns: int = 0
    """The time for the drain, and again for the stop."""
    deadline_ns: int = 0


encode_state: Final = msgspec.msgpack.Encoder().encode
decode_state: Final = msgspec.msgpack.Decoder(StandbyState).decode
