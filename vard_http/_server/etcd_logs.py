"""Compares the directories of etcd's members, for a start on them and for the offline import."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.directory import EtcdDirectory
from vard_http._config.identity import format_id
from vard_http._rejoin.etcd_messages import describe_dispute, describe_lack_of_logs
from vard_http._rejoin.reading import list_member
from vard_http._rejoin.report import Comparison, EntryDigest, EtcdLog
from vard_http._rejoin.start.etcd_choice import choose


class DirectoryComparer:
    """Describes one directory, and compares it with the descriptions of others."""

    def __init__(self, etcd: EtcdDirectory, name: str) -> None:
        """Raises TransferError and OSError."""
        self._etcd = etcd
        self._key_digests: dict[tuple[int, int], str] = {}
        self.log = _describe(etcd, name)

    def compare(self, others: Iterable[EtcdLog]) -> EtcdLog:
        """Adds the comparisons with `others` to `log`, and returns that. Raises OSError."""
        comparisons = {
            other.fingerprint: Comparison(self._has_committed_entries(other), self._keys(other))
            for other in others
            if other.fingerprint != self.log.fingerprint
        }
        self.log = replace(self.log, comparisons={**self.log.comparisons, **comparisons})
        return self.log

    def _has_committed_entries(self, other: EtcdLog) -> bool | None:
        term, index = other.committed
        log = self._etcd.log
        if self._etcd.last.index < index or self._etcd.last.term < term:
            return False
        if index < log.first - 1:
            return None
        request = other.last_request
        has_request = request is None or log.checksum_at(request.index) in (None, request.checksum)
        return has_request and log.term_at(index) in (None, term)

    def _keys(self, other: EtcdLog) -> str:
        """Returns `Comparison.keys`."""
        compacted = max(self.log.compacted, other.compacted)
        # A compaction removes the last revisions, if they were deletions.
        revision = min(max(log.revision, log.compacted) for log in (self.log, other))
        if revision < max(1, compacted):
            return ""
        if (compacted, revision) not in self._key_digests:
            try:
                digest = f"{self._etcd.digest_keys(compacted, revision):x}"
            except TransferError:
                digest = f"unreadable on {self.log.member_id}"  # The others then outvote it.
            self._key_digests[compacted, revision] = digest
        return self._key_digests[compacted, revision]


def _describe(etcd: EtcdDirectory, name: str) -> EtcdLog:
    cluster = etcd.cluster
    index = etcd.last_committed_request()
    request = EntryDigest(index, etcd.log.term_at(index) or 0, etcd.log.checksum_at(index) or 0)
    return EtcdLog(
        cluster_id=format_id(etcd.cluster_id),
        member_id=format_id(etcd.member_id),
        name=name,
        last_entry=(etcd.last.term, etcd.last.index),
        committed=(etcd.committed.term, etcd.committed.index),
        last_request=request if index else None,
        revision=etcd.revision,
        compacted=etcd.compacted,
        members=tuple(list_member(member, etcd.voters) for member in cluster.members.values()),
        removed=frozenset(map(format_id, cluster.removed)),
        fingerprint=etcd.files.fingerprint(),
        doubt=etcd.doubt,
        is_copy=etcd.is_copy,
        is_marked_corrupt=etcd.is_marked_corrupt,
    )


def choose_directory(
    directories: Sequence[EtcdDirectory], *, allow_loss: bool
) -> tuple[EtcdDirectory, list[str]]:
    """Returns the directory to import, and notes for the operator.

    Raises TransferError if the directories disagree. It does so too if a member whose log is
    missing or in doubt may have had later writes, unless the caller has to `allow_loss`. Raises
    OSError.
    """
    comparers = [DirectoryComparer(etcd, str(etcd.files.data_dir)) for etcd in directories]
    first, *others = described = [comparer.log for comparer in comparers]
    for log in others:
        if log.cluster_id != first.cluster_id:
            raise TransferError(f"{log.name} and {first.name} belong to different clusters")
    choice = choose([comparer.compare(described) for comparer in comparers])
    if choice.dispute is not None:
        raise TransferError(
            f"{describe_dispute(choice.dispute)}; give only the directories of the side that has"
            " the data which etcd served last"
        )
    latest = choice.latest
    chosen = directories[choice.logs.index(latest)]
    notes = [f"{latest.name} has the latest log"] if others else []
    notes += (
        f"warning: {log.name} is left out, because {log.doubt}"
        for log in choice.logs
        if log.doubt and log is not latest
    )
    # The import itself reports a doubt of the chosen directory. A copy has no peers to compare.
    if choice.is_certain or chosen.doubt or latest.is_copy:
        return chosen, notes
    doubt = latest.doubt or describe_lack_of_logs(choice)
    risk = f"{latest.name} may lack acknowledged writes: {doubt}"
    if not allow_loss:
        raise TransferError(
            f"{risk}; give each member's directory with a --data-dir of its own, or take that risk"
            " with --allow-loss"
        )
    return chosen, [*notes, f"warning: {risk}"]
