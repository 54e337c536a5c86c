"""Provides recorded etcd directories and sample data for the backup tests."""

import tarfile
from collections.abc import Sequence
from pathlib import Path

import msgspec

from tests.harness.in_process.v2_store import NOW, SECOND
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.etcd_content import RECORDED, Observed
from tests.harness.samples.etcd_files import written
from vard_http._backup.archive_content import Content
from vard_http._backup.etcd.directory import open_directory
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import Event, Store, StoreError
from vard_http._statemachine.vard_sessions import ClientRequest


def unpack(name: str, directory: Path) -> Path:
    """Extracts a recorded data directory of etcd into `directory`."""
    with tarfile.open(RECORDED / f"{name}.tar.xz") as archive:
        archive.extractall(directory)
    # The recordings have no v3 keys, and omit the database.
    if snapshots := sorted(directory.glob("member/snap/*.snap")):
        index = bytes.fromhex(snapshots[-1].stem[-16:])
        snapshots[-1].with_name("db").write_bytes(
            written({b"meta": [(b"consistent_index", index)]})
        )
    return directory


def replayed(directory: Path, **options: object) -> Content:
    """Returns the state in a data directory of etcd, without its v3 data."""
    with open_directory(EtcdFiles(directory)) as etcd:
        return etcd.replay(V3Applier(MemoryRows()), **options)


def recorded(name: str) -> Observed:
    """Returns the responses that the recorded etcd gave before it was killed."""
    return msgspec.json.decode((RECORDED / f"{name}.json").read_bytes(), type=Observed)


def tree_json(store: Store, path: bytes = b"/1") -> str:
    """Returns the body of a recursive GET."""
    return store.get(path, recursive=True, sorted=True, now=NOW).to_json().decode()


def first_event(store: Store, since: int) -> str:
    """Returns the immediate response to a recursive watch of all keys, or "" if it would wait."""
    bodies: list[str] = []

    def deliver(events: Sequence[Event]) -> bool:
        bodies.append(events[0].to_json().decode())
        return True

    try:
        store.watch(b"/1", recursive=True, since=since, deliver=deliver)
    except StoreError as error:
        return error.cause.decode()
    return bodies[0] if bodies else ""


def sample_content() -> Content:
    """Returns a small store with keys, a TTL, a hidden key, a user, a vard session and a member."""
    machine = ServerMachine()
    store = machine.store
    store.create(b"/0/members/abc/raftAttributes", b'{"peerURLs":["http://old:1"]}', now=NOW)
    store.set(b"/0/removed_members/def", b"", now=NOW)
    store.set(b"/0/version", b"3.4.0", now=NOW)
    for number in range(20):
        store.set(b"/1/keys/%d" % number, b"value %d" % number, now=NOW)
    store.set(b"/1/mortal", b"x", expires=NOW + 1000 * SECOND, now=NOW)
    store.set(b"/1/_hidden", b"x", now=NOW)
    store.set(b"/2/users/root", b'{"user":"root","password":"$2a$..."}', now=NOW)
    machine.apply(1, ClientRequest(NOW, b"a" * 16, 1, "get", b"vard"))
    return Content(machine, cluster_id=0xC1, index=70, term=5, seed="5eed")


def files(directory: Path) -> dict[str, bytes]:
    """Returns the content of every file below `directory`, by relative path."""
    return {
        str(path.relative_to(directory)): path.read_bytes()
        for path in sorted(directory.rglob("*"))
        if path.is_file()
    }
