"""Builds the files and log entries that etcd writes, as input for tests."""

import hashlib
from pathlib import Path

from google_crc32c import extend

from vard_http._backup.etcd.apply_rules import possible_releases
from vard_http._backup.etcd.database import DatabaseSummary
from vard_http._backup.etcd.log import Log
from vard_http._backup.etcd.membership import Membership
from vard_http._backup.etcd.messages import EtcdEntry
from vard_http._backup.etcd.requests import replay_v2, replay_v3
from vard_http._backup.etcd.v3_replay import V3Replay
from vard_http._gocompat.bbolt import DatabaseWriter
from vard_http._protobuf.administration import StoredLease
from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc.keys.etcd_rows import revision_key

Pairs = list[tuple[bytes, bytes]]

# These are the types of WAL records.
METADATA, ENTRY, STATE, CRC, SNAPSHOT = range(1, 6)


def varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def message(**fields: int | bytes) -> bytes:
    """Encodes a protobuf message. The keyword `f1` is field number 1, and so on."""
    encoded = b""
    for name, value in fields.items():
        number = int(name[1:])
        if isinstance(value, int):
            encoded += varint(number << 3) + varint(value)
        else:
            encoded += varint(number << 3 | 2) + varint(len(value)) + value
    return encoded


class Writer:
    """Writes WAL files as etcd does."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.crc = 0
        self.path = directory
        self.cut(0, 0)
        self.write(METADATA, message(f1=7, f2=8))
        self.write(SNAPSHOT, b"")

    def cut(self, sequence: int, index: int) -> None:
        """Starts the next file."""
        self.path = self.directory / f"{sequence:016x}-{index:016x}.wal"
        self.path.touch()
        self._frame(message(f1=CRC, f2=self.crc))

    def write(self, kind: int, data: bytes) -> None:
        self.crc = extend(self.crc, data)
        self._frame(message(f1=kind, f2=self.crc, f3=data))

    def entry(self, index: int, term: int = 1, data: bytes = b"x") -> None:
        self.write(ENTRY, message(f1=0, f2=term, f3=index, f4=data))

    def _frame(self, record: bytes) -> None:
        padding = -len(record) % 8
        length = len(record) | ((0x80 | padding) << 56 if padding else 0)
        with self.path.open("ab") as file:
            file.write(length.to_bytes(8, "little") + record + bytes(padding))


K = b"/1/k"


def put(**fields: int | bytes) -> bytes:
    """Encodes an etcdserverpb.Request that PUTs the key K, with `fields` added or replaced.

    The field numbers are those of `EtcdRequest` in vard_http/_backup/etcd/messages.py.
    """
    defaults: dict[str, int | bytes] = {"f1": 9, "f2": b"PUT", "f3": K, "f4": b"v"}
    return message(**defaults | fields)


def written(buckets: dict[bytes, Pairs]) -> bytes:
    """Returns a bbolt file with these buckets, and checks that the writer's two passes agree."""
    pages: list[bytes] = []
    layout = DatabaseWriter()
    writer = DatabaseWriter(pages.append)
    for each in (layout, writer):
        for name, pairs in buckets.items():
            each.put(pairs)
            each.end_bucket(name)
    meta_pages = layout.finish()
    assert writer.finish() == meta_pages
    data = meta_pages + b"".join(pages)
    assert len(data) == layout.size
    return data


def write_file(path: Path, bump: int = 0) -> Path:
    """Writes a snapshot file with a missing lease, and returns its path.

    The key `held` has lease 1, `orphan` has the missing lease 0xAB, and `freed` once had the
    missing lease 3. The last change has revision 5. With `bump`, the file is what etcdutl makes of
    it with --bump-revision and --mark-compacted.
    """
    leases = ((b"held", 1), (b"orphan", 0xAB), (b"freed", 3), (b"freed", 0))
    changes = [
        (
            revision_key(at),
            encode(KeyValue(key=key, create_revision=at, mod_revision=at, version=1, lease=lease)),
        )
        for at, (key, lease) in enumerate(leases, 2)
    ]
    held = ((1).to_bytes(8, "big"), encode(StoredLease(ID=1, TTL=500)))
    meta = []
    if bump:
        changes.append((revision_key(5 + bump), b""))
        meta.append((b"scheduledCompactRev", revision_key(5 + bump)))
    data = written({b"key": changes, b"lease": [held], b"meta": meta})
    path.write_bytes(data + hashlib.sha256(data).digest())
    return path


def entries_of(log: Log) -> list[EtcdEntry]:
    return list(log.read(range(log.first, log.last + 1)))


def replay_log(store, applier, entries, release=None, stored_version=""):
    """Applies the entries to both stores, as an import does. Returns its notes."""
    replay_v2(store, Membership(store, (), DatabaseSummary()), entries, entries)
    releases = [release] if release else possible_releases(stored_version)
    v3 = V3Replay(applier.store, releases, member_id=7)
    replay_v3(v3, entries)
    return v3.notes()
