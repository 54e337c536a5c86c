"""This module copies the v3 keys and leases of one running server into another over HTTP.

Both sides are read page by page in key order, each at one revision, and compared as in a merge
join. Neither side is ever held in memory as a whole.
"""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from vard_http.backup.errors import TransferError
from vard_http.backup.etcd.database import MISSING_LEASE_SECONDS, missing_leases_note
from vard_http.backup.status import print_status
from vard_http.backup.tree import summarize_paths
from vard_http.backup.v3_server import V3Server
from vard_http.client.v3 import Conflict, KeyValue, Refused, keys
from vard_http.client.v3.messages import COMPACTED

MAX_PASSES: Final = 10

# Both limits are below what etcd accepts in one transaction by default.
_MAX_BATCH_KEYS: Final = 100
_MAX_BATCH_BYTES: Final = 1 << 20


def copy_v3(source: V3Server, target: V3Server, *, overwrite: bool = False) -> Sequence[str]:
    """Copies all keys with their leases until a comparison finds no difference. Returns a report.

    Keys that are already equal are skipped, so an interrupted import can be resumed. A key that
    differs in the target is changed only with `overwrite` or if this copy wrote it, and only if no
    other client changes it concurrently.

    Raises TransferError for conflicts, or if the source changes faster than it can be copied.
    """
    copier = _KeyCopier(source, target, overwrite=overwrite)
    for _ in range(MAX_PASSES):
        try:
            if report := copier.run_pass():
                return report
        except Refused as error:
            if error.code != COMPACTED:  # after a compaction the next pass reads a newer revision
                raise
    raise TransferError(
        f"{source.url} changes faster than it can be copied; stop its writers, then run this again"
    )


@dataclass
class _KeyCopier:
    """A _KeyCopier compares both sides in passes, and writes the keys that differ."""

    source: V3Server
    target: V3Server
    overwrite: bool
    _written: int = 0
    _own_revisions: set[int] = field(default_factory=set)
    """Holds the target's revisions that this copy has created."""
    _granted: dict[int, bool] = field(default_factory=dict)
    """Maps each lease of the source to whether the target has it now."""
    _ended_leases: set[int] = field(default_factory=set)
    """Holds the leases that the source lacked in an earlier pass, whose keys should be gone."""
    _orphans: dict[bytes, int] = field(default_factory=dict)
    """Maps the keys that have outlived their lease in the source to that lease's ID."""
    _batch: list[tuple[KeyValue, int]] = field(default_factory=list)
    """Holds the keys to write next, each with the mod revision of the key that it replaces."""

    def run_pass(self) -> Sequence[str]:
        """Runs one pass. Returns the report, or nothing if it wrote and another pass is needed."""
        total = 0
        extra = 0
        different = 0
        conflicts: list[bytes] = []
        self._find_ended_leases()
        target_keys = self.target.all_keys()
        candidate = next(target_keys, None)
        revision = self.source.revision()
        for wanted in self.source.all_keys():
            total += 1
            while candidate is not None and candidate.key < wanted.key:
                extra += 1
                candidate = next(target_keys, None)
            existing = None
            if candidate is not None and candidate.key == wanted.key:
                existing = candidate
                candidate = next(target_keys, None)
                if existing.value == wanted.value and existing.lease == wanted.lease:
                    continue
            if existing is None or self.overwrite or existing.revision in self._own_revisions:
                different += 1
                self._put(wanted, 0 if existing is None else existing.revision)
            else:
                conflicts.append(wanted.key)
        self._flush()
        if different:
            return ()

        target = self.target.url
        if conflicts:
            raise TransferError(
                f"{len(conflicts)} keys are different in {target}, and were left unchanged:"
                f" {summarize_paths(conflicts)}; all others were copied. --overwrite gives them the"
                " source's values"
            )
        if candidate is not None:
            extra += 1 + sum(1 for _ in target_keys)
        summary = (
            f"{target} has all {total} keys that the v3 API of {self.source.url} has at revision"
            f" {revision}; {self._written} were written"
        )
        report = [summary]
        if extra:
            report.append(f"{extra} more keys are only in {target}")
        if self._orphans:
            report.append(missing_leases_note(self._orphans))
        return report

    def _find_ended_leases(self) -> None:
        """Records the leases that the source no longer lists.

        An expired lease stays listed until it is revoked, and its keys are deleted with it.
        """
        missing = {lease for lease, granted in self._granted.items() if not granted}
        if missing:
            listed = self.source.rpc("kv/lease/leases").get("leases", ())
            self._ended_leases |= missing - {int(lease["ID"]) for lease in listed}

    def _put(self, wanted: KeyValue, replaced_revision: int) -> None:
        """Adds a key to the batch, after making sure that the target has its lease."""
        if wanted.lease in self._ended_leases:
            # The key has outlived its lease, so the source will never delete it.
            self._orphans[wanted.key] = wanted.lease
            if not self._granted[wanted.lease]:
                self._grant(wanted.lease, MISSING_LEASE_SECONDS)
        if wanted.lease and not self._copy_lease(wanted.lease):
            return  # the lease has expired, and the key is about to be deleted
        self._batch.append((wanted, replaced_revision))
        size = sum(len(kv.key) + len(kv.value) for kv, _ in self._batch)
        if len(self._batch) == _MAX_BATCH_KEYS or size >= _MAX_BATCH_BYTES:
            self._flush()

    def _flush(self) -> None:
        """Writes the batch in one Txn. If a key has changed, the next pass retries the batch."""
        if not self._batch:
            return
        compare = [keys.compare_mod_revision(kv.key, revision) for kv, revision in self._batch]
        puts = [keys.put_operation(kv.key, kv.value, kv.lease) for kv, _ in self._batch]
        with contextlib.suppress(Conflict):
            self._own_revisions.add(self.target.call(keys.commit(compare, puts).repeatable()))
            self._written += len(self._batch)
            print_status(f"{self._written} v3 keys", transient=True)
        self._batch = []

    def _copy_lease(self, lease: int) -> bool:
        """Grants a lease in the target with its full TTL. Returns False if it has ended."""
        if lease not in self._granted:
            response = self.source.rpc("kv/lease/timetolive", ID=lease)
            self._granted[lease] = False
            if "grantedTTL" in response:
                self._grant(lease, int(response["grantedTTL"]))
        return self._granted[lease]

    def _grant(self, lease: int, seconds: int) -> None:
        try:
            self.target.rpc("lease/grant", ID=lease, TTL=seconds)
        except Refused as error:
            if not error.lease_exists:
                raise
        self._granted[lease] = True
