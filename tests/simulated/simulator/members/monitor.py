"""Feeds every step, write and message of the first cluster to the checker of Raft's properties.

These assume one log and disks that keep their data. So the monitor ends when the operator begins a
second history, and `invariants` goes on alone. It does not know the last release's classes.
"""

import functools

import greenlet

from tests.harness.in_process.database import MemoryDatabase
from tests.simulated.simulator.checker import Checker
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.durable_log import DurableLog
from tests.simulated.simulator.members.theorems import Theorems
from tests.simulated.simulator.system.process import System
from tests.simulated.simulator.system.threads import Thread
from vard_http._replica.start import EMPTY_SNAPSHOT
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.v2 import digest_in_slices
from vard_http._storage import Storage, StorageFailed
from vard_http._storage.revisions import SqliteRevisions
from vard_http.raft import AppendEntriesReply, Recovered
from vard_http.raft.messages import RequestVoteReply

_FORMAT_VERSIONS = slice(18, 20)
_ROLLBACK_JOURNAL = b"\1\1"  # In these bytes of the header. A database in memory has no WAL.

_INDEX_BYTES = 8
"""The metadata entry "state" begins with the applied index."""

DIGEST_INTERVAL = 16
"""A difference lasts, so it is enough to compare all of v2 at every so many indexes."""


class _Position:
    """Stands in for the checker's state machine, because the oracle checks the states."""

    index = 0
    digest = None

    def apply(self, entry):
        self.index = entry.index


class Monitor:
    def __init__(self, world, patch):
        self.is_active = not world.choices.mixed_releases
        self.world = world
        self.digests = {}
        self.logs = {}
        self.checker = Checker(self.logs, _Position())
        self.theorems = Theorems(patch) if world.choices.theorems else None
        self._recovered = {}
        self._commits_left = world.choices.checked_commits
        self._rng = world.system.stream("monitor")
        recover = Storage.recover

        def recover_and_record(storage):
            self._recovered[storage] = recover(storage)
            return self._recovered[storage]

        patch.setattr(Storage, "recover", recover_and_record)

    def attach(self, host):
        """Call it when the host's member is loaded, but not started."""
        if not self.is_active or host not in self.world.site.hosts:
            return
        replica = host.replica
        known = self.logs.get(replica.me)
        if known is not None and known.volume is not host.volume and known.hard_state.term > 1:
            self._forbid_promises(host)
            return
        stored = self._recovered.pop(replica.storage)
        recovered = Recovered(stored.hard_state, stored.snapshot or EMPTY_SNAPSHOT, stored.entries)
        log = self.logs[replica.me] = DurableLog(recovered, host.volume)
        self.checker.crashed(replica.me)
        self.checker.started(replica.me, replica.raft)
        if self.theorems:
            self.theorems.started(replica.raft, recovered, log)
        _Probe(self, host, log).install()

    def samples_commit(self, replica):
        """Prefers those during a compaction, which writes and deletes rows in many steps."""
        share = 0.5 if replica.storage.has_cleanup else 0.05
        if not self._commits_left or not self.world.orders or self._rng.random() > share:
            return False
        self._commits_left -= 1
        return True

    def _forbid_promises(self, host):
        """A member may start under the ID of its lost disk, but only to find that out."""
        transport = host.replica.transport
        send = transport.send

        def check_and_send(messages):
            if self.is_active and any(_is_promise(message) for _, message in messages):
                self.world.invariants.took_part_without_its_data(host)
            return send(messages)

        transport.send = check_and_send


def _is_promise(message):
    if isinstance(message, RequestVoteReply):
        return message.vote_granted and not message.pre_vote
    return isinstance(message, AppendEntriesReply) and message.success


def _check(method):
    """The member must not see a violation, which it might handle like an error of its own."""

    @functools.wraps(method)
    def guarded(probe, *arguments):
        if probe.monitor.is_active:
            probe.monitor.world.system.check(method, probe, *arguments)

    return guarded


class _Probe:
    """Observes one run of one member, and changes nothing in it."""

    def __init__(self, monitor, host, log):
        self.monitor = monitor
        self._host = host
        self._log = log
        self._checker = monitor.checker
        self._replica = replica = host.replica
        self._configuration = replica.raft.configuration
        self._applied = replica.applied
        self._has_failed = False
        self._position = None
        self._given_rows = {replica.storage._database: replica.mvcc.applied}

    def install(self):
        replica = self._replica
        write = replica.writer.write
        append = replica.storage.append
        persist_chunk = replica.writer.receiver.persist
        send = replica.transport.send

        def observed_write(ready, written):
            self._before_append(ready.entries)
            return write(ready, written)

        def observed_append(entries, hard_state):
            try:
                append(entries, hard_state)
            except StorageFailed:
                # The loop goes on until it gets the outcome from the storage thread.
                if isinstance(greenlet.getcurrent(), Thread):
                    System.running.call_soon(self._record_failure)
                else:
                    self._record_failure()
                raise
            self._log.append(entries, hard_state)
            self._after_write(hard_state)

        def observed_persist_chunk(chunk, hard_state):
            persist_chunk(chunk, hard_state)
            self._log.receive(chunk, hard_state)

        def observed_send(messages):
            self._before_send(messages)
            return send(messages)

        self._guard_the_writing_connection()
        replica.writer.write = observed_write
        replica.storage.append = observed_append
        replica.writer.receiver.persist = observed_persist_chunk
        replica.transport.send = observed_send
        self._host.process.after_callback = self._after_callback
        self._host.process.after_transaction = self._after_transaction

    def _record_failure(self):
        self._has_failed = True

    def _guard_the_writing_connection(self):
        """Cycles run during the storage thread's jobs, and must leave its connection alone."""
        storage = self._replica.storage
        database = storage._database

        def guarded(method):
            def call(*arguments):
                if storage.worker.is_busy_in_other_thread:
                    self._used_storage_during_job(method.__name__)
                return method(*arguments)

            return call

        database.query = guarded(database.query)
        database._prepare_write = guarded(database._prepare_write)

    @_check
    def _used_storage_during_job(self, name):
        require(False, "storage_is_exclusive", f"{self._host.name} calls {name}")

    def _after_callback(self):
        """Most callbacks change nothing that the checker looks at."""
        state = self._replica.raft.state
        position = (state.current_term, state.commit_index, state.is_leader, self._replica.applied)
        if position != self._position:
            self._position = position
            self._observe()
        self._configuration = self._replica.raft.configuration

    @_check
    def _observe(self):
        replica = self._replica
        if self._host.replica is not replica:
            return
        self._checker.observe(replica.me, replica.raft, self._configuration)
        # A disk error can halt a member within an entry.
        if replica.applied != self._applied and not replica.is_halted:
            self._applied = index = replica.applied
            self._checker.reached(replica.me, index, None)
            machine = replica.machine
            digest = "" if index % DIGEST_INTERVAL else "".join(digest_in_slices(machine.image()))
            summary = (machine.store.index, machine.clients.size, digest)
            known = self.monitor.digests.setdefault(index, summary)
            require(summary == known, "state_machine_safety", f"{self._host.name} at {index}")

    @_check
    def _before_append(self, entries):
        if entries:
            replica = self._replica
            self._checker.appending(replica.me, replica.raft, entries, self._log.last_index)

    @_check
    def _after_write(self, hard_state):
        self._checker.written(self._replica.me, hard_state)
        if self.monitor.theorems:
            self.monitor.theorems.check(self._replica.raft)

    @_check
    def _before_send(self, messages):
        me = self._replica.me
        for target, message in messages:
            require(not self._has_failed, "write_errors_are_final", self._host.name)
            self._checker.sending(me, message)
            if isinstance(message, RequestVoteReply):
                self._checker.sending_vote(me, target, message)
            if self.monitor.theorems:
                self.monitor.theorems.sending(self._replica.raft, target, message)

    @_check
    def _after_transaction(self, connection):
        """A restart could follow any transaction."""
        if connection is self._replica.storage._database._connection:
            self._check_rows_follow_log(connection)
            if self.monitor.samples_commit(self._replica):
                self._check_stored_rows(connection)

    def _check_rows_follow_log(self, connection):
        """Only the rows that a member has started on, or got in a snapshot, may be ahead."""
        name = self._replica.storage._revisions.generation.prefix + "state"
        row = connection.execute("SELECT value FROM fact WHERE name = ?", (name,)).fetchone()
        applied = int.from_bytes(row[0][:_INDEX_BYTES]) if row else 0
        (last,) = connection.execute("SELECT ifnull(max(last), 0) FROM log").fetchone()
        database = self._replica.storage._database
        if database not in self._given_rows:  # A snapshot has brought a new file.
            self._given_rows = {database: applied}
            self._guard_the_writing_connection()
        given = self._given_rows[database]
        require(
            applied <= max(last, given, self._replica.raft.snapshot_index),
            "rows_follow_the_log",
            f"{self._host.name} stores the state at {applied}, and the log up to {last}",
        )

    def _check_stored_rows(self, connection):
        image = bytearray(connection.serialize())
        image[_FORMAT_VERSIONS] = _ROLLBACK_JOURNAL
        store = MvccStore(SqliteRevisions(MemoryDatabase(image), 0))
        self.monitor.world.v3.check_values(store)
