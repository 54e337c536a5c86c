"""Writes v3 keys to the target of an import."""

from collections.abc import Sequence
from typing import NamedTuple

from vard_http._backup.status import print_status
from vard_http._migration.copy_leases import LeaseCopier
from vard_http._migration.v3_server import V3Server
from vard_http._util.formatting import pluralize
from vard_http.client import ClientError
from vard_http.client.v3 import Conflict, KeyValue, Refused, keys
from vard_http.client.v3._batches import MAX_BATCH_BYTES, MAX_BATCH_WRITES, Batcher, size_of_write
from vard_http.client.v3.limits import has_too_many_operations, is_too_large
from vard_http.client.v3.messages import NOT_FOUND


class _Write(NamedTuple):
    """Replaces a key that has the mod revision `replaced`, or is missing if that is 0."""

    kv: KeyValue
    replaced: int

    @property
    def size(self) -> int:
        return size_of_write(self.kv.key, self.kv.value)


class BatchWriter:
    """Writes keys unless another client has changed them.

    A batch that loses such a race is dropped. The next comparison of both sides finds its keys.
    """

    def __init__(self, target: V3Server, leases: LeaseCopier) -> None:
        self._target = target
        self._leases = leases
        self.written = 0
        self.revisions: set[int] = set()
        """This writer has created these revisions of the target."""
        self.too_large: dict[bytes, int] = {}
        """Maps each key that the target rejects for its size to its revision in the source."""
        self._batcher = Batcher(self._commit, lambda write: write.size, is_repeatable=True)
        self._queue: list[_Write] = []
        self._queued_bytes = 0

    def put(self, kv: KeyValue, replaced: int) -> None:
        """Queues a write of `kv` over the target's key with the mod revision `replaced`."""
        write = _Write(kv, replaced)
        has_room = self._queued_bytes + write.size <= MAX_BATCH_BYTES
        if len(self._queue) >= MAX_BATCH_WRITES or not has_room:
            self.flush()
        self._queue.append(write)
        self._queued_bytes += write.size

    def flush(self) -> None:
        """Sends all queued writes. Raises ClientError."""
        writes = self._queue
        self._queue = []
        self._queued_bytes = 0
        for batch, error in self._batcher.send(writes):
            if isinstance(error, Refused) and error.code == NOT_FOUND:
                for write in batch:
                    self._leases.forget(write.kv.lease)
            elif error is not None and (is_too_large(error) or has_too_many_operations(error)):
                self._put_without_transaction(batch[0])  # The batcher has split off all others.
            elif error is not None:
                raise error

    def _commit(self, batch: Sequence[_Write]) -> None:
        compare = [keys.compare_mod_revision(kv.key, replaced) for kv, replaced in batch]
        puts = [keys.put_operation(kv.key, kv.value, kv.lease) for kv, _ in batch]
        try:
            revision = self._target.call(keys.commit(compare, puts).repeatable())
        except Conflict:
            return
        self._record(revision, len(batch))

    def _put_without_transaction(self, write: _Write) -> None:
        """Writes a key that is so close to the size limit that only a plain Put may still fit."""
        kv = write.kv
        current = self._target.call(keys.get(kv.key))
        if (current.revision if current else 0) != write.replaced:
            return
        request = keys.put_operation(kv.key, kv.value, kv.lease)["request_put"]
        try:
            response = self._target.rpc("kv/put", **request)
        except ClientError as error:
            if not is_too_large(error):
                raise
            self.too_large[kv.key] = kv.revision
        else:
            self._record(int(response["header"]["revision"]), 1)

    def _record(self, revision: int, count: int) -> None:
        self.revisions.add(revision)
        self.written += count
        print_status(pluralize(self.written, "v3 key", "v3 keys"), transient=True)
