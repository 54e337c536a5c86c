"""Targets that mutate the files of an etcd data directory and pass them to the importer."""

import atexit
import contextlib
import shutil
import tempfile
from pathlib import Path
from typing import NamedTuple

from google_crc32c import extend
from hypothesis import strategies as st

from tests.harness.in_process.v2_snapshots import digest
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.backup_content import replayed, unpack
from tests.harness.samples.etcd_files import Writer, entries_of, message, put, replay_log
from tests.simulated.fuzz.mutations import Edit, edited, edits, mutated
from tests.simulated.fuzz.target import Target
from vard_http._backup import TransferError
from vard_http._backup.etcd.messages import (
    EtcdSnapshot,
    Position,
    SnapshotFile,
    SnapshotMetadata,
)
from vard_http._backup.etcd.snapshot import restore_snapshot
from vard_http._backup.etcd.wal import read_wal, wal_files
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import Store

_ROOT = Path(tempfile.mkdtemp(prefix="vard-http-fuzz-"))
atexit.register(shutil.rmtree, _ROOT, ignore_errors=True)


def _recorded() -> dict[str, bytes]:
    """Returns the files of a recorded directory by path, without the WAL's preallocated zeros."""
    unpack("single", _ROOT / "recorded")
    (top,) = (path.parents[1] for path in (_ROOT / "recorded").rglob("member/wal"))
    paths = sorted(path for path in top.rglob("*") if path.suffix in (".wal", ".snap"))
    return {
        str(path.relative_to(top)): path.read_bytes().rstrip(b"\0") + bytes(16)
        if path.suffix == ".wal"
        else path.read_bytes()
        for path in paths
    }


_FILES = _recorded()


def _digest_of(files: dict[str, bytes]) -> str:
    """Imports a directory of these files and returns the store's digest. Raises TransferError."""
    directory = _ROOT / "case"
    shutil.rmtree(directory, ignore_errors=True)
    for name, data in files.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
    shutil.copy(next((_ROOT / "recorded").rglob("db")), directory / "member" / "snap")
    return digest(replayed(directory).store)


_DIGEST = _digest_of(_FILES)


class Directory(NamedTuple):
    """Describes which file of the directory is altered, and how."""

    number: int
    changes: list[Edit]


def check_directory(altered: Directory) -> None:
    """Checks that every change is detected, except in the WAL, whose tail a crash may cut off."""
    name = sorted(_FILES)[altered.number % len(_FILES)]
    data = edited(_FILES[name], altered.changes)
    try:
        actual = _digest_of(_FILES | {name: data})
    except TransferError:
        assert data != _FILES[name]
        return
    assert actual == _DIGEST or name.endswith(".wal")


def _metadata(data: bytes) -> tuple[bytes, Position]:
    """Returns the store's JSON from a snapshot file, and the snapshot's log position."""
    snapshot = decode(EtcdSnapshot, decode(SnapshotFile, data).data)
    metadata = decode(SnapshotMetadata, snapshot.metadata)
    return snapshot.data, Position(metadata.index, metadata.term)


_SNAPSHOT = next(data for name, data in _FILES.items() if name.endswith(".snap"))
_STORE_JSON, _POSITION = _metadata(_SNAPSHOT)
_TOKENS = (
    b"[" * 20_000,
    b'{"Children":' * 20_000,
    b"null",
    b"-1",
    b"9" * 30,
    b'"',
    b",",
    b"}",
    b"0001-01-01T00:00:00Z",
    b"9999-12-31T23:59:60Z",
    b"\\ud800",
    b"\xff",
)


def check_snapshot(text: bytes) -> None:
    """Checks that any store JSON in a file with valid checksums is loaded or rejected."""
    position = message(f2=_POSITION.index, f3=_POSITION.term)
    inner = message(f1=text, f2=position)
    path = _ROOT / "any.snap"
    path.write_bytes(message(f1=extend(0, inner), f2=inner))
    with contextlib.suppress(TransferError):
        restore_snapshot(Store(), path, _POSITION)


_fields = st.dictionaries(
    st.sampled_from([f"f{number}" for number in (*range(1, 18), 100, 1300, 1301)]),
    st.integers(0, 2**64 - 1) | st.binary(max_size=8) | st.sampled_from((b"PUT", b"/1/a", b"QGET")),
    max_size=8,
)
_REQUESTS = st.one_of(
    mutated(st.builds(lambda fields: put(**fields), _fields)),
    mutated(st.builds(lambda fields: message(**fields), _fields)),
    mutated(st.just(message(f1=1, f2=0, f3=7, f4=b'{"peerURLs":["http://a:1"],"name":"a"}'))),
    st.builds(lambda data: message(f1=1, f2=data), mutated(st.just(put()))),
)


def check_log(entries: list[tuple[int, bytes]]) -> None:
    """Checks that a WAL with valid checksums is read, and its entries are applied or rejected."""
    directory = _ROOT / "log"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    writer = Writer(directory)
    for index, (_, data) in enumerate(entries, 1):
        writer.entry(index, data=data)
    read = entries_of(read_wal(wal_files(directory)).log)
    assert [entry.data for entry in read] == [data for _, data in entries]
    store = Store()
    with contextlib.suppress(TransferError):
        for entry, (kind, _) in zip(read, entries, strict=True):
            entry.kind = kind
        replay_log(store, V3Applier(MemoryRows()), read)
    digest(store)


TARGETS = (
    Target(
        "etcd-directory",
        st.builds(Directory, st.integers(0, 9), edits(max_edits=2)),
        check_directory,
        100,
    ),
    Target("etcd-snapshot", mutated(st.just(_STORE_JSON), _TOKENS), check_snapshot, 200),
    Target(
        "etcd-log",
        st.lists(st.tuples(st.integers(0, 1), _REQUESTS), max_size=5),
        check_log,
        200,
    ),
)
