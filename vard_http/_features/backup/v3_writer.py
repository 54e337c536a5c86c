"""Writes v3 keys to the target of an import, in transactions that fit its limits.

A server does not reveal its --max-request-bytes and --max-txn-ops. The batches start below etcd's
defaults, and are halved whenever one is rejected.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from vard_http._base.util.formatting import pluralize
from vard_http._features.backup.copy_leases import LeaseCopier
from vard_http._features.backup.status import print_status
from vard_http._features.backup.v3_server import V3Server
from vard_http.client import ClientError, ClusterUnavailable
from vard_http.client.v3 import Conflict, KeyValue, Refused, keys
from vard_http.client.v3.limits import has_too_many_operations, is_too_large
from vard_http.client.v3.messages import NOT_FOUND

_MAX_BATCH_KEYS: Final = 100
_MAX_BATCH_BYTES: Final = 1 << 20

_WRITE_OVERHEAD_BYTES: Final = 50
"""A compare and a put take at most this much in a Txn, in addition to their keys and the value."""

_SMALL_REQUEST_BYTES: Final = 64 << 10
"""If a connection fails during a request below this size, the size is not the cause."""


class _Write(NamedTuple):
    """Replaces a key that has the mod revision `replaced`, or is missing if that is 0."""

    kv: KeyValue
    replaced: int

    @property
    def size(self) -> int:
        return 2 * len(self.kv.key) + len(self.kv.value) + _WRITE_OVERHEAD_BYTES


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
        self._max_keys = _MAX_BATCH_KEYS
        self._max_bytes = _MAX_BATCH_BYTES
        self._batch: list[_Write] = []
        self._batch_bytes = 0

    def put(self, kv: KeyValue, replaced: int) -> None:
        """Queues a write of `kv` over the target's key with the mod revision `replaced`."""
        write = _Write(kv, replaced)
        if len(self._batch) >= self._max_keys or self._batch_bytes + write.size > self._max_bytes:
            self._send_batch()
        self._batch.append(write)
        self._batch_bytes += write.size

    def flush(self) -> None:
        """Sends all queued writes. Raises ClientError."""
        while self._batch:
            self._send_batch()

    def _send_batch(self) -> None:
        """Sends the queued writes. If they exceed a limit, it lowers that and queues them again."""
        batch = self._batch
        size = self._batch_bytes
        self._batch = []
        self._batch_bytes = 0
        if not batch:
            return
        try:
            self._commit(batch)
        except ClientError as error:
            # A server or a proxy may close the connection instead of reading a large request.
            was_cut_off = isinstance(error, ClusterUnavailable) and size > _SMALL_REQUEST_BYTES
            if isinstance(error, Refused) and error.code == NOT_FOUND:
                for write in batch:
                    self._leases.forget(write.kv.lease)
                return
            if len(batch) == 1 and (is_too_large(error) or has_too_many_operations(error)):
                self._put_without_transaction(batch[0])
                return
            if has_too_many_operations(error):
                self._max_keys = len(batch) // 2
            elif len(batch) > 1 and (is_too_large(error) or was_cut_off):
                self._max_bytes = size // 2
            else:
                raise
            for write in batch:
                self.put(*write)
            self.flush()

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
