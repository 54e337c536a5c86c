"""Damages a data directory, which must then be rejected or read back correctly.

Disks lose, alter and misdirect data in place. They do not insert or remove bytes, so neither do the
edits here.
"""

import atexit
import contextlib
import functools
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from hypothesis import strategies as st

from tests.harness.samples.storage import IDENTITY, Content, populate, read_all
from tests.simulated.fuzz.mutations import IN_PLACE, Edit, edited, edits
from tests.simulated.fuzz.target import Target
from vard_http._storage import StorageError, open_storage

_ROOT = Path(tempfile.mkdtemp(prefix="vard-http-fuzz-"))
atexit.register(shutil.rmtree, _ROOT, ignore_errors=True)


class Files(NamedTuple):
    """Holds the bytes of `vard.db` and of its WAL, and the content that they store together."""

    database: bytes
    wal: bytes
    content: Content


@functools.cache
def _originals() -> tuple[Files, Files]:
    """Returns the undamaged files after a clean shutdown, and after a crash."""
    running = _ROOT / "running"
    crashed = _ROOT / "crashed"
    storage = open_storage(running, IDENTITY)
    populate(storage)
    shutil.copytree(running, crashed)
    storage.close()
    content = read_all(running)
    stopped = Files((running / "vard.db").read_bytes(), b"", content)
    wal = (crashed / "vard.db-wal").read_bytes()
    return stopped, Files((crashed / "vard.db").read_bytes(), wal, content)


class Damage(NamedTuple):
    """Describes which file is damaged and how. `pages` lists (source, target) page copies."""

    crashed: bool
    file: Literal["database", "wal"]
    changes: list[Edit]
    pages: Sequence[tuple[int, int]]


_PAGE_BYTES = 4096
_WAL_HEADER_BYTES = 32
_FRAME_BYTES = 24 + _PAGE_BYTES


@functools.cache
def _wal_prefix_contents() -> list[Content]:
    """Returns every content that a crash may leave: that of each prefix of the WAL."""
    _, crashed = _originals()
    contents: list[Content] = []
    case = _ROOT / "cut"
    for size in range(_WAL_HEADER_BYTES, len(crashed.wal) + 1, _FRAME_BYTES):
        shutil.rmtree(case, ignore_errors=True)
        case.mkdir()
        (case / "vard.db").write_bytes(crashed.database)
        (case / "vard.db-wal").write_bytes(crashed.wal[:size])
        with contextlib.suppress(StorageError):
            content = read_all(case)
            if content not in contents:
                contents.append(content)
    return contents


def check_files(damage: Damage) -> None:
    """Checks that the directory is rejected or intact. A damaged WAL may also lose its tail."""
    stopped, crashed = _originals()
    files = crashed if damage.crashed else stopped
    data = edited(_with_pages(getattr(files, damage.file), damage.pages), damage.changes)
    directory = _ROOT / "case"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    files = files._replace(wal=data) if damage.file == "wal" else files._replace(database=data)
    (directory / "vard.db").write_bytes(files.database)
    if files.wal:
        (directory / "vard.db-wal").write_bytes(files.wal)
    try:
        content = read_all(directory)
    except StorageError:
        assert (directory / "vard.db").exists()
        return
    assert content == files.content or (damage.file == "wal" and content in _wal_prefix_contents())


def _with_pages(data: bytes, pages: Sequence[tuple[int, int]]) -> bytes:
    """Simulates misdirected writes: each page `source` overwrites the page `target`."""
    for source, target in pages:
        count = max(1, len(data) // _PAGE_BYTES)
        source = source % count * _PAGE_BYTES
        target = target % count * _PAGE_BYTES
        page = data[source : source + _PAGE_BYTES]
        data = data[:target] + page + data[target + len(page) :]
    return data


_page = st.integers(0, 100)
_INPUTS = st.builds(
    Damage,
    st.booleans(),
    st.sampled_from(("database", "wal")),
    edits(max_edits=2, kinds=IN_PLACE),
    st.lists(st.tuples(_page, _page), max_size=1),
).filter(lambda damage: damage.crashed or damage.file == "database")

TARGET = Target("database", _INPUTS, check_files, 150)
