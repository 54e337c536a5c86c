"""Reads pieces, and checks that their content matches their names."""

from collections.abc import Iterator
from contextlib import contextmanager

from vard_http._backup.archive import ArchiveReader
from vard_http._backup.archive_content import decoding
from vard_http._backup.continuous.pieces import (
    FULL,
    Piece,
)
from vard_http._backup.continuous.segment import Record, SegmentHeader, read_segment
from vard_http._backup.errors import DamagedFile
from vard_http._backup.locations.transfer import Source


@contextmanager
def open_full(source: Source, piece: Piece) -> Iterator[ArchiveReader]:
    with source.open(piece.name) as file:
        reader = ArchiveReader(file, source.location.path(piece.name))
        header = reader.header
        found = (header.cluster_id, header.timeline, header.raft_index)
        if found != (piece.cluster_id, piece.timeline, piece.index):
            raise reader.damaged("its content does not match its name")
        with decoding(reader):
            yield reader


def load_segment(source: Source, piece: Piece) -> tuple[SegmentHeader, list[Record]]:
    path = source.location.path(piece.name)
    with source.open(piece.name) as file:
        header, records = read_segment(file, path)
    if header.stem != piece.stem or len(records) != piece.index - piece.after:
        raise DamagedFile(f"{path} is damaged: its content does not match its name")
    return header, records


def verify_piece(source: Source, piece: Piece) -> int:
    """Reads all of a piece, and returns its Raft term. Raises TransferError and OSError."""
    if piece.kind == FULL:
        with open_full(source, piece) as reader:
            reader.check()
            return reader.header.raft_term
    _, records = load_segment(source, piece)
    return records[-1].term
