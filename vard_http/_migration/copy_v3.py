"""Copies the v3 keys of one running server into another over HTTP.

Both sides are read page by page in key order, and compared as in a merge join. Neither side is ever
held in memory as a whole. v3_writer.py writes the differences, and copy_leases.py their leases.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.database import missing_leases_note
from vard_http._migration.copy_leases import LeaseCopier
from vard_http._migration.v3_server import V3Server
from vard_http._migration.v3_writer import BatchWriter
from vard_http._util.formatting import (
    MAX_PATHS_IN_SUMMARY,
    pluralize,
    pluralize_all,
    summarize_paths,
)
from vard_http.client.v3 import KeyValue

MAX_PASSES: Final = 10


@dataclass
class _Comparison:
    """Holds what one pass has found. `revision` is the source's at its start."""

    revision: int
    total: int = 0
    different: int = 0
    extra: int = 0
    first_extra: list[bytes] = field(default_factory=list)
    conflicts: list[bytes] = field(default_factory=list)
    too_large: list[bytes] = field(default_factory=list)

    def add_extra(self, key: bytes) -> None:
        """Counts a key that only the target has, and keeps as many as a summary needs."""
        self.extra += 1
        if len(self.first_extra) <= MAX_PATHS_IN_SUMMARY:
            self.first_extra.append(key)


class V3Copier:
    """Compares both sides in passes, and writes the keys that differ.

    Keys that are already equal are skipped, so an interrupted import can be resumed. A key that
    differs in the target is changed only with `overwrite` or if this copier wrote it, and only if
    no other client changes it concurrently. `on_surplus` is called if only the target has a key.
    """

    def __init__(
        self,
        source: V3Server,
        target: V3Server,
        leases: LeaseCopier,
        *,
        overwrite: bool = False,
        on_surplus: Callable[[], None] = lambda: None,
    ) -> None:
        self._source = source
        self._target = target
        self._leases = leases
        self._overwrite = overwrite
        self._on_surplus = on_surplus
        self._writer = BatchWriter(target, leases)

    def copy(self) -> Sequence[str]:
        """Copies until a comparison finds nothing to write, and returns the lines of a report.

        Raises ClientError, and TransferError if keys were left out or the source changes faster
        than it can be copied.
        """
        for _ in range(MAX_PASSES):
            comparison = self._run_pass()
            if not comparison.different and not self._leases.has_lapsed:
                self._require_complete(comparison)
                return self._report(comparison)
        raise TransferError(
            f"{self._source.url} changes faster than it can be copied; stop its writers, then run"
            " this again"
        )

    def _run_pass(self) -> _Comparison:
        self._leases.begin_pass()
        comparison = _Comparison(self._source.revision())
        for wanted, existing in join_by_key(self._source.all_keys(), self._target.all_keys()):
            if wanted is not None:
                comparison.total += 1
                self._copy_key(wanted, existing, comparison)
            elif existing is not None:
                comparison.add_extra(existing.key)
        self._writer.flush()
        self._leases.renew_due()
        return comparison

    def _copy_key(
        self, wanted: KeyValue, existing: KeyValue | None, comparison: _Comparison
    ) -> None:
        if existing and existing.value == wanted.value and existing.lease == wanted.lease:
            if wanted.lease:
                self._leases.keep(wanted.lease)
        elif existing and not (self._overwrite or existing.revision in self._writer.revisions):
            comparison.conflicts.append(wanted.key)
        elif self._writer.too_large.get(wanted.key) == wanted.revision:
            comparison.too_large.append(wanted.key)
        else:
            comparison.different += 1
            if self._leases.prepare(wanted):
                self._writer.put(wanted, existing.revision if existing else 0)

    def _require_complete(self, comparison: _Comparison) -> None:
        """Raises TransferError, which names the keys and the remedy, if any were left out."""
        target = self._target.url
        problems = []
        if conflicts := comparison.conflicts:
            problems.append(
                f"{pluralize(len(conflicts), 'key is', 'keys are')} different in {target}, and"
                f" left unchanged: {summarize_paths(conflicts)}; all others were copied."
                " --overwrite gives keys the source's values"
            )
        if too_large := comparison.too_large:
            problems.append(
                f"{pluralize(len(too_large), 'key is', 'keys are')} too large for {target}:"
                f" {summarize_paths(too_large)}; all others were copied. Raise its"
                " --max-request-bytes, then run this again"
            )
        if problems:
            raise TransferError(". ".join(problems))

    def _report(self, comparison: _Comparison) -> Sequence[str]:
        target = self._target.url
        summary = (
            f"{target} has {pluralize_all(comparison.total, 'key', 'keys')} that the v3 API of"
            f" {self._source.url} has at revision {comparison.revision};"
            f" {pluralize(self._writer.written, 'was', 'were')} written"
        )
        report = [summary]
        if comparison.extra:
            self._on_surplus()
            extra = pluralize(comparison.extra, "more key is", "more keys are")
            report.append(f"{extra} only in {target}: {summarize_paths(comparison.first_extra)}")
        if self._leases.orphans:
            report.append(missing_leases_note(self._leases.orphans))
        return report


def join_by_key(
    left: Iterator[KeyValue], right: Iterator[KeyValue]
) -> Iterator[tuple[KeyValue | None, KeyValue | None]]:
    """Pairs the entries of two sorted sequences by key. A side that lacks a key has None."""
    candidate = next(right, None)
    for entry in left:
        while candidate is not None and candidate.key < entry.key:
            yield None, candidate
            candidate = next(right, None)
        if candidate is not None and candidate.key == entry.key:
            yield entry, candidate
            candidate = next(right, None)
        else:
            yield entry, None
    while candidate is not None:
        yield None, candidate
        candidate = next(right, None)
