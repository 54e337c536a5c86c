"""Deletes files of a timeline from which another copy of the cluster has forked."""

import random

import pytest

from vard_http._backup.continuous.pieces import FULL, SEGMENT, Piece
from vard_http._backup.continuous.timeline import TimelineFiles
from vard_http._backup.locations.local import LocalDirectory
from vard_http._util.units import NANOSECONDS_PER_SECOND

CLUSTER = 0xC1
TIMELINE = 0x8000_0001_0000_000A
FORK = 0x8000_0001_0000_000B
"""It has the incarnation of `TIMELINE`."""

FULL_INDEXES = range(10, 100, 10)


def write_piece(directory, rng, kind, index, timeline=TIMELINE):
    """Its time is random, as if the clocks of the two copies differed and jumped."""
    piece = Piece(
        cluster_id=CLUSTER,
        timeline=timeline,
        kind=kind,
        index=index,
        time_ns=rng.randrange(1, 2**31) * NANOSECONDS_PER_SECOND,
        revision=index,
        after=index - 5 if kind == SEGMENT else 0,
        chain=0,
        checksum=1,
        parent=TIMELINE if timeline == FORK else 0,
        origin=None,
        is_first=timeline == FORK,
        is_encrypted=False,
    )
    (directory / piece.name).write_bytes(b"content")
    return piece


@pytest.mark.parametrize("seed", range(10))
def test_a_lack_of_space_deletes_only_files_after_a_fork_whatever_the_clocks_say(tmp_path, seed):
    rng = random.Random(seed)
    pieces = [write_piece(tmp_path, rng, FULL, index) for index in FULL_INDEXES]
    pieces += [write_piece(tmp_path, rng, SEGMENT, index) for index in range(15, 100, 5)]
    fork = write_piece(tmp_path, rng, FULL, rng.randrange(10, 80), FORK)

    files = TimelineFiles(LocalDirectory(tmp_path), CLUSTER, TIMELINE)
    files.free(1 << 30, is_intact=lambda piece, file: True)

    newest = FULL_INDEXES[-1]
    needed = [
        piece
        for piece in (*pieces, fork)
        if piece.index <= fork.index
        or piece.index > newest
        or (piece.kind, piece.index) == (FULL, newest)
    ]
    assert {path.name for path in tmp_path.iterdir()} == {piece.name for piece in needed}
