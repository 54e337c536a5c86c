"""The work during which file operations fail.

A phase's `prepare` runs once, without faults, and its `run` in a new process for each fault.
"""

import contextlib
import functools
import os
import pickle
import shutil
import signal
import sqlite3
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from tests.harness.clients.v2 import CONNECTION_ERRORS
from tests.harness.clients.wire import Connection
from tests.harness.in_process.stepped_member import TERM, SteppedMember, value_of
from tests.harness.samples.backup_content import unpack
from tests.harness.samples.storage import build_migrations
from tests.harness.servers.processes import Endpoint
from vard_http._backup.archive_content import read_backup
from vard_http._backup.stopped_member import read_member
from vard_http._cli import main as cli
from vard_http._replica.disk.snapshot_receiver import SnapshotReceiver
from vard_http._storage import StorageFull, files, revisions, schema, staging, stored_index
from vard_http._storage.durable import read_hard_state
from vard_http.raft import HardState
from vard_http.raft.messages import Chunk


class Workspace:
    """Faults hit everything below `disk`. The record of acknowledged writes is outside of it."""

    def __init__(self, root, start_faults):
        self.root = root
        self.start_faults = start_faults
        self.disk = root / "disk"
        self.data = self.disk / "data"
        self.backup = self.disk / "backup"

    def acknowledge(self, key):
        with (self.root / "acknowledged").open("ab") as file:
            file.write(key + b"\n")

    def acknowledged(self):
        path = self.root / "acknowledged"
        return set(path.read_bytes().split()) if path.exists() else set()

    def put(self, member, *keys):
        for key in keys:
            # Like the server, the member outlives a full disk.
            with contextlib.suppress(StorageFull):
                member.put(key)
                self.acknowledge(key)


class Phase(NamedTuple):
    """`run` may return an exit status. `finish` gets it, and does what an operator would next."""

    prepare: Callable
    run: Callable
    finish: Callable = lambda space, status: None
    outlives_full_disk: bool = False


# The directories that phases begin with.


def nothing(space):
    pass


def stopped(space):
    with SteppedMember(space.data) as member:
        space.put(member, b"a", b"large-a")
        member.take_snapshot()
        space.put(member, b"b")


def killed(space):
    stopped(space)
    with SteppedMember(space.data) as member:
        space.put(member, b"c", b"large-c")
        shutil.copytree(space.data, space.root / "killed")
    shutil.rmtree(space.data)
    (space.root / "killed").rename(space.data)


def with_free_pages(space):
    stopped(space)
    with SteppedMember(space.data) as member:
        abandoned = member.position
        member.storage.receive_chunk(abandoned, 0, bytes(40_000))
        space.put(member, b"large-c")
        member.storage.discard_received(abandoned.index)
        member.storage.release_snapshots()


def killed_in_version_0_5(space):
    """The kill came in a checkpoint, so both the main file and the WAL have the old mark."""
    with SteppedMember(space.root / "new") as member:
        space.put(member, b"a", b"b")
    old = space.root / "old"
    old.mkdir()
    with contextlib.closing(sqlite3.connect(old / "vard.db", isolation_level=None)) as connection:
        connection.execute(f"PRAGMA application_id={files.APPLICATION_ID}")
        schema.migrate(connection, build_migrations(5))
        connection.executescript("PRAGMA user_version=1; PRAGMA journal_mode=WAL")
        connection.execute("ATTACH ? AS new", (str(space.root / "new" / "vard.db"),))
        connection.executescript(
            "INSERT INTO identity SELECT * FROM new.identity;"
            "INSERT INTO hard_state SELECT * FROM new.hard_state;"
            "INSERT INTO log SELECT last, first, entries, crc FROM new.log;"
            "PRAGMA user_version=1"
        )
        shutil.copytree(old, space.data, ignore=shutil.ignore_patterns("*-shm"))


def state_of(member):
    history = member.storage.history
    member.storage.write_pending()
    changes = [change for span in history.spans() for change in history.read(span)]
    digest = "".join(member.replica.v3.digest())
    return member.index, member.machine.store.index, digest, {each.key for each in changes}


def behind_a_leader(write, space):
    stopped(space)
    with SteppedMember(shutil.copytree(space.data, space.root / "leader")) as leader:
        old = state_of(leader)
        write(leader)
        new = state_of(leader)
        chunks = [*leader.machine.freeze(), *leader.machine.freeze_persistent()]
        (space.root / "snapshot").write_bytes(pickle.dumps((leader.position, chunks, old, new)))


def backed_up(space):
    stopped(space)
    assert back_up(space) == 0
    shutil.rmtree(space.data)


def backed_up_with_empty_volume(space):
    backed_up(space)
    space.data.mkdir()


def of_etcd(space):
    unpack("log-only", space.disk / "etcd")
    assert import_(space) == 0
    space.data.rename(space.root / "imported")


# The work.


def start(space):
    space.start_faults()
    with SteppedMember(space.data) as member:
        space.put(member, b"last")


def while_running(step):
    """Returns a `run` whose faults hit `step` and one more write. Only an error shuts down."""

    def run(space):
        with SteppedMember(space.data) as member:
            space.put(member, b"first")
            space.start_faults()
            with contextlib.suppress(StorageFull):
                step(space, member)
            space.put(member, b"last")
            # A shutdown would repair whatever the fault has left.
            os.kill(os.getpid(), signal.SIGKILL)

    return run


def write(space, member):
    space.put(member, b"large-d")
    member.storage.write_slice()
    member.take_snapshot()


def checkpoint(space, member):
    member.storage.checkpoint()
    space.put(member, b"large-d")  # The file grows only in the second checkpoint.
    member.storage.checkpoint()


def shrink(space, member):
    assert member.storage.space().pages
    while member.storage.vacuum(3):
        pass
    member.storage.checkpoint(truncate=True)


def rewrite(space, member):
    member.storage.rewrite()


def install_snapshot(space):
    meta, chunks, _, _ = pickle.loads((space.root / "snapshot").read_bytes())
    with SteppedMember(space.data) as member:
        space.start_faults()
        revisions.SLICE_ROWS = 2  # This process ends with the phase.
        staging.COPIED_CHUNKS = 1
        receiver = SnapshotReceiver(member.storage, member.machine, time)
        # The first transfer is abandoned.
        for number, data in (*enumerate(chunks[:-1]), *enumerate(chunks)):
            chunk = Chunk(meta, number, data, last=number == len(chunks) - 1)
            persist = functools.partial(receiver.persist, chunk, HardState(TERM, 0, meta.index))
            retry_on_full_disk(member, persist)
        receiver.adopt()
        member.replica.v3.sweep()
        while member.storage.has_other_stores:
            member.storage.clean_up()


def retry_on_full_disk(member, write):
    """Retries as the server does, until a passing fault must have ended."""
    with contextlib.suppress(StorageFull):
        return write()
    for _ in range(10):
        with contextlib.suppress(StorageFull):
            member.storage.checkpoint()
            return write()
    raise StorageFull("the disk stays full")


def store_index(space, member):
    stored_index.SEGMENT_ROWS = 2  # This process ends with the phase.
    stored_index.RECENT_ROWS = 0
    member.storage.write_slice()
    assert member.storage.index_due
    while member.storage.index_due:
        member.storage.build_index_slice()


def shut_down(space):
    with SteppedMember(space.data) as member:
        space.put(member, b"d", b"large-d")
        space.start_faults()


def serve(space):
    """Runs the whole server, from its start to SIGTERM, with a client in another thread."""
    endpoint = Endpoint()
    threading.Thread(target=_use_server, args=(space, endpoint.client_port), daemon=True).start()
    space.start_faults()
    return cli.main(
        [
            f"--data-dir={space.data}",
            f"--listen-client-urls={endpoint.client_url}",
            f"--advertise-client-urls={endpoint.client_url}",
            f"--listen-peer-urls={endpoint.peer_url}",
            "--enable-v2",
            "--snapshot-count=5",
        ]
    )


def _use_server(space, port):
    def succeeds(method, path, **message):
        while True:
            try:
                with Connection(port) as connection:
                    body = msgspec.json.encode(message)
                    return connection.request(method, path, None, body).status < 300
            except CONNECTION_ERRORS:
                time.sleep(0.005)

    for key in (b"d", b"large-d"):
        in_v3 = succeeds("POST", "/v3/kv/put", key=key, value=value_of(key))
        if succeeds("PUT", f"/v2/keys/{key.decode()}") and in_v3:
            space.acknowledge(key)
        succeeds("POST", "/v3/maintenance/defragment")
    os.kill(os.getpid(), signal.SIGTERM)


def offline(command):
    def run(space):
        space.start_faults()
        return command(space)

    return run


def back_up(space):
    return cli.main(["backup", f"--data-dir={space.data}", str(space.backup)])


def salvage(space):
    return cli.main(["salvage", f"--data-dir={space.data}", str(space.backup)])


def restore(space):
    return cli.main(["restore", f"--data-dir={space.data}", str(space.backup)])


def import_(space):
    return cli.main(["import", f"--data-dir={space.disk / 'etcd'}", f"--into={space.data}"])


def check_installation(space, status):
    """The member has the whole old state or the whole new one, which is certain after status 0."""
    _, _, old, new = pickle.loads((space.root / "snapshot").read_bytes())
    with SteppedMember(shutil.copytree(space.data, space.root / "copy")) as member:
        assert state_of(member) in ([new] if status == 0 else [old, new]), "the state is mixed"
        assert read_hard_state(member.storage._database).commit >= member.storage._snapshot_index
        assert not list((space.root / "copy").glob("vard.db.new*")), "the draft is left"


def check_backup(space, status):
    if status == 0 or space.backup.exists():
        store = read_backup(space.backup).store
        assert all(store.peek(b"/1/" + key) for key in space.acknowledged())


def check_salvage(space, status):
    if "may be missing" not in (space.root / "log").read_text():
        check_backup(space, status)


def repeat_restore(space, status):
    if status and not (space.data / "vard.db").exists():
        assert restore(space) == 0, "the command cannot be repeated"


def repeat_import(space, status):
    if status and not (space.data / "vard.db").exists():
        assert import_(space) == 0, "the command cannot be repeated"
    imported = read_member(shutil.copytree(space.data, space.root / "copy"))
    assert imported.store.index == read_member(space.root / "imported").store.index


def installation(write):
    """The member keeps its v3 rows if `write` uses only v2, and its key history if only v3."""
    prepare = functools.partial(behind_a_leader, write)
    return Phase(prepare, install_snapshot, check_installation, outlives_full_disk=True)


PHASES = {
    "first-start": Phase(nothing, start),
    "start": Phase(stopped, start),
    "recovery": Phase(killed, start),
    "conversion": Phase(killed_in_version_0_5, start),
    "writes": Phase(stopped, while_running(write)),
    "checkpoint": Phase(stopped, while_running(checkpoint)),
    "shrinking": Phase(with_free_pages, while_running(shrink)),
    "rewrite": Phase(stopped, while_running(rewrite)),
    "installation": installation(lambda leader: leader.put(b"large-sent")),
    "installation-v2": installation(lambda leader: leader.put_v2(b"sent")),
    "installation-v3": installation(lambda leader: leader.put_v3(b"large-sent")),
    "indexing": Phase(stopped, while_running(store_index)),
    "shutdown": Phase(stopped, shut_down),
    "backup": Phase(killed, offline(back_up), check_backup),
    "salvage": Phase(killed, offline(salvage), check_salvage),
    "restore": Phase(backed_up, offline(restore), repeat_restore),
    "restore-volume": Phase(backed_up_with_empty_volume, offline(restore), repeat_restore),
    "import": Phase(of_etcd, offline(import_), repeat_import),
    "server": Phase(killed, serve),
}
