"""Names the files of a continuous backup. The names are a format.

A *piece* is a full backup, or a *segment* of the log. A *timeline* holds the pieces of one log. It
has a random ID, because a cluster that is rolled back keeps all its other IDs. That ID begins with
the tag of the incarnation (_backup/incarnation_tag.py). A *chain* is a run of pieces without a gap,
and is identified by the index at which it began.

    CLUSTER-TIMELINE-KIND-INDEX-TIME-rREVISION-aAFTER-cCHAIN-CHECKSUM-pPARENT
        [-first][-oREVISION-TIME].SUFFIX[.age]

The names are all that members and retention read, so neither needs a key.
"""

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from operator import attrgetter
from typing import Final
from zlib import crc32

import msgspec

from vard_http._backup.archive import SUFFIX
from vard_http._backup.locations import encryption
from vard_http._backup.locations.location import StoredFile
from vard_http._backup.locations.times import STAMP_PATTERN, format_stamp, parse_stamp
from vard_http._statemachine.backup_progress import Origin
from vard_http.raft import Entry

FULL: Final = "full"
SEGMENT: Final = "log"

_SUFFIXES: Final = {FULL: SUFFIX, SEGMENT: ".changes"}
_NAME: Final = re.compile(
    rf"(?P<cluster>\w+)-(?P<timeline>\w+)-(?P<kind>{FULL}|{SEGMENT})-(?P<index>\d+)"
    rf"-(?P<time>{STAMP_PATTERN})-r(?P<revision>\d+)-a(?P<after>\d+)-c(?P<chain>\d+)"
    r"-(?P<checksum>\w+)-p(?P<parent>\w+)(?P<first>-first)?"
    rf"(-o(?P<origin>\d+)-(?P<origin_time>{STAMP_PATTERN}))?\."
)


class Piece(msgspec.Struct, frozen=True, kw_only=True):
    """Describes one file of a continuous backup: a full backup or a segment.

    It leads to the state after the entry `index`, which was current at `time_ns`.
    """

    cluster_id: int
    timeline: int
    kind: str
    index: int
    time_ns: int
    revision: int
    after: int
    """A segment begins after the entry with this index. A full backup has 0."""
    chain: int
    checksum: int
    """The `entry_checksum` of the entry `index`."""
    parent: int
    """The timeline from which this one was restored, or 0."""
    origin: Origin | None
    """Where the timeline left its parent. That can be long before its first full backup."""
    is_first: bool
    """True if the timeline had no full backup yet, so that it has no earlier state."""
    is_encrypted: bool
    size: int = 0

    @property
    def stem(self) -> str:
        origin = self.origin and f"-o{self.origin.revision}-{format_stamp(self.origin.time_ns)}"
        return (
            f"{name_prefix(self.cluster_id, self.timeline, self.kind)}{format_index(self.index)}"
            f"-{format_stamp(self.time_ns)}-r{self.revision}-a{self.after}-c{self.chain}"
            f"-{self.checksum:08x}-p{self.parent:x}{'-first' if self.is_first else ''}"
            f"{origin or ''}"
        )

    @property
    def name(self) -> str:
        return self.stem + _SUFFIXES[self.kind] + (encryption.SUFFIX if self.is_encrypted else "")


def timeline_prefix(cluster_id: int, timeline: int) -> str:
    return f"{cluster_id:x}-{timeline:x}-"


def name_prefix(cluster_id: int, timeline: int, kind: str) -> str:
    return f"{timeline_prefix(cluster_id, timeline)}{kind}-"


def format_index(index: int) -> str:
    """Pads the index, so that a store lists pieces in the order of the log."""
    return f"{index:016d}"


def parse_piece(file: StoredFile) -> Piece | None:
    """Returns the piece that a file's name describes.

    Returns None for any other file, such as a copy with a similar name.
    """
    match = _NAME.match(file.name)
    if match is None:
        return None
    try:
        origin = None
        if match["origin"]:
            origin = Origin(int(match["origin"]), parse_stamp(match["origin_time"]))
        piece = Piece(
            cluster_id=int(match["cluster"], 16),
            timeline=int(match["timeline"], 16),
            kind=match["kind"],
            index=int(match["index"]),
            time_ns=parse_stamp(match["time"]),
            revision=int(match["revision"]),
            after=int(match["after"]),
            chain=int(match["chain"]),
            checksum=int(match["checksum"], 16),
            parent=int(match["parent"], 16),
            origin=origin,
            is_first=bool(match["first"]),
            is_encrypted=file.name.endswith(encryption.SUFFIX),
            size=file.size,
        )
    except ValueError:
        return None
    return piece if piece.name == file.name else None


def entry_checksum(entry: Entry) -> int:
    """Returns a checksum of the entry's term and data.

    It tells apart the entries that two diverged logs have at one index.
    """
    return crc32(entry.data, crc32(str(entry.term).encode()))


def segments_after(index: int, pieces: Iterable[Piece]) -> Iterator[Piece]:
    """Yields the segments that continue the log after `index`, up to the first gap.

    They overlap where an upload has succeeded without the cluster learning of it.
    """
    for piece in sorted(pieces, key=attrgetter("after", "index")):
        if piece.kind == SEGMENT and piece.after <= index < piece.index:
            yield piece
            index = piece.index


def plan_route(pieces: Collection[Piece], is_usable: Callable[[Piece], bool]) -> list[Piece]:
    """Returns the newest usable full backup and the usable segments that continue it, if any.

    Both a restore and the status use it. `is_usable` is not asked about older pieces.
    """
    fulls = (piece for piece in pieces if piece.kind == FULL)
    newest_first = sorted(fulls, key=attrgetter("index", "time_ns"), reverse=True)
    full = next(filter(is_usable, newest_first), None)
    if full is None:
        return []
    later = (piece for piece in pieces if piece.kind == SEGMENT and piece.index > full.index)
    return [full, *segments_after(full.index, filter(is_usable, later))]
