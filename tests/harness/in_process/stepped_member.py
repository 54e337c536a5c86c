"""A member's real storage and state machine, driven step by step instead of by the Raft loop.

Without timers and threads, every run makes the same file operations in the same order.
"""

import asyncio
import functools

from vard_http._config import load
from vard_http._protobuf.messages import PutRequest
from vard_http._replica.start import start_replica
from vard_http._statemachine import REQUEST_NUMBER_BYTES, appliers, replay
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH, encode_batch, encode_write
from vard_http._statemachine.v2 import Set, encode
from vard_http.raft import NORMAL, Configuration, Entry, HardState, SnapshotMeta

TERM = 1


def value_of(key):
    """Returns the only value that `key` ever gets. Long keys have large values."""
    return key * (500 if len(key) > 5 else 3)


@functools.cache
def _config(data_dir):
    peer = "http://127.0.0.1:1"  # Nothing listens or connects.
    flags = [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
    return load([f"--data-dir={data_dir}", *flags], {})


def v3_values(store):
    revisions = store.revisions
    items = revisions.first_live(b"a", b"z", 10**6)
    return {item.key: fields_of(revisions.newest(item))[3] for item in items}


class SteppedMember:
    """Starts as the server does, and applies its whole log. `with` closes it."""

    def __init__(self, data_dir):
        async def start():
            return start_replica(_config(data_dir))

        self.replica = asyncio.run(start())
        self.storage = self.replica.storage
        self.machine = self.replica.machine
        self.index = self.replica.raft.state.snapshot.index
        for entry in self.storage.recover().entries:
            if entry.index > self.index:
                self._apply(entry)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.storage.close()

    def _apply(self, entry):
        replay(self.machine, entry)
        self.index = entry.index

    def put(self, key):
        """Durably writes `key` through both APIs."""
        self.commit(self._v3_put(key), self._v2_put(key))

    def put_v2(self, key):
        self.commit(self._v2_put(key))

    def put_v3(self, key):
        self.commit(self._v3_put(key))

    def _v2_put(self, key):
        return encode(Set(self.index, b"/1/" + key, key))

    def _v3_put(self, key):
        write = encode_write(PutRequest(key=key, value=value_of(key)), "client", "")
        return appliers.encode(KIND_BATCH, encode_batch([write], self.index))

    def commit(self, *commands):
        entries = [
            Entry(index, TERM, NORMAL, bytes(REQUEST_NUMBER_BYTES) + command)
            for index, command in enumerate(commands, self.index + 1)
        ]
        self.storage.append(entries, None)
        for entry in entries:
            self._apply(entry)

    def intact_keys(self):
        """Returns the keys that have the right value in both APIs."""
        return {
            key
            for key, value in v3_values(self.replica.v3.store).items()
            if value == value_of(key) and self.machine.store.peek(b"/1/" + key)
        }

    @property
    def position(self):
        return SnapshotMeta(self.index, TERM, Configuration((self.storage.identity.node_id,)))

    def take_snapshot(self):
        """Also deletes the log and the older snapshots."""
        self.storage.append((), HardState(TERM, 0, self.index))
        writer = self.storage.begin_snapshot(self.position)
        for chunk in self.machine.freeze():
            writer.write(chunk)
        writer.commit()
        while self.storage.compact(self.index) or self.storage.release_snapshots():
            pass
