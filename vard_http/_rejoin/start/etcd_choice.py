"""Chooses the directory of etcd to import, for a start on etcd's data and for the offline import.

The latest log wins, by the rule of Raft's elections (thesis 3.6.1). That rule holds only within one
history, and etcd keeps its IDs when it is restored or forced. Its database has no checksums either.
So the chosen directory must also have every other's committed entries, and the majority's keys.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from vard_http._rejoin.report import EtcdLog


class Dispute(NamedTuple):
    """Divides the directories into two sides, of which at most one has what etcd has served."""

    is_about_keys: bool
    """Otherwise it is about committed entries."""
    minority: Sequence[EtcdLog]
    others: Sequence[EtcdLog]
    """These are at least as many as the `minority`."""


class Choice(NamedTuple):
    """Holds the result of comparing the directories."""

    latest: EtcdLog
    logs: Sequence[EtcdLog]
    """All that were compared. One whose keys may be damaged has a doubt here."""
    is_certain: bool
    """No member whose log is missing, in doubt or incomparable can have had a later entry."""
    dispute: Dispute | None


def choose(compared: Sequence[EtcdLog]) -> Choice:
    """Chooses among logs that have all been compared with each other."""
    logs = [replace(log, doubt=log.doubt or _doubt_about_keys(log, compared)) for log in compared]
    latest = latest_of(logs)
    is_certain = covers_all_quorums(latest, logs)
    if not is_certain:
        # A log that is in doubt may then be the one that lacks the least.
        latest = max(logs, key=lambda log: (log.last_entry, log.is_usable, log.member_id))
    dispute = _dispute_about_entries(latest, logs) or _dispute_about_keys(latest, logs)
    return Choice(latest, logs, is_certain, dispute)


def latest_of(logs: Iterable[EtcdLog]) -> EtcdLog:
    """Returns the latest usable log, or else the latest of all. Its membership counts.

    Restored directories have equal logs, even if their snapshots differ.
    """
    return max(logs, key=lambda log: (log.is_usable, log.last_entry, log.revision, log.member_id))


def covers_all_quorums(latest: EtcdLog, logs: Iterable[EtcdLog]) -> bool:
    """Returns whether each committed entry is in one of the usable `logs`, and so in `latest`."""
    related = (log for log in logs if log.is_usable and not is_incomparable(log, latest))
    usable = latest.voters.intersection(log.member_id for log in related)
    return bool(usable) and 2 * len(usable) >= len(latest.voters)


def is_incomparable(log: EtcdLog, latest: EtcdLog) -> bool:
    """Returns whether `log` ends before `latest` begins, and so may be of another history.

    A member that was down for long looks just like one that was restored or forced since.
    """
    ours, theirs = latest.comparisons.get(log.fingerprint), log.comparisons.get(latest.fingerprint)
    if ours is None or theirs is None:
        return False
    return ours.has_committed_entries is None and not theirs.has_committed_entries


def has_compared(log: EtcdLog, logs: Iterable[EtcdLog]) -> bool:
    """Returns whether the owner of `log` has compared its files with each of the other `logs`."""
    return all(other.fingerprint in log.comparisons for other in _others(log, logs))


def _others(log: EtcdLog, logs: Iterable[EtcdLog]) -> list[EtcdLog]:
    return [other for other in logs if other.fingerprint != log.fingerprint]


def _has_committed_entries(log: EtcdLog, other: EtcdLog) -> bool:
    return log.comparisons[other.fingerprint].has_committed_entries is not False


def _have_equal_keys(log: EtcdLog, other: EtcdLog) -> bool | None:
    """Returns None if the two databases have no revision in common."""
    own = log.comparisons[other.fingerprint].keys
    return own == other.comparisons[log.fingerprint].keys if own else None


def _with_other_keys(log: EtcdLog, logs: Sequence[EtcdLog]) -> list[EtcdLog]:
    return [other for other in _others(log, logs) if _have_equal_keys(log, other) is False]


def _is_outvoted(log: EtcdLog, logs: Sequence[EtcdLog]) -> bool:
    opponents = {other.member_id for other in _with_other_keys(log, logs)}
    return 2 * len(opponents) > len({each.member_id for each in logs})


def _doubt_about_keys(log: EtcdLog, logs: Sequence[EtcdLog]) -> str:
    if _is_outvoted(log, logs):
        return "its v3 keys differ from those of the majority"
    is_confirmed = any(_have_equal_keys(log, other) for other in _others(log, logs))
    if log.is_marked_corrupt and not is_confirmed:
        return "etcd has raised CORRUPT for it, and no other directory confirms its v3 keys"
    return ""


def _dispute_about_entries(latest: EtcdLog, logs: Sequence[EtcdLog]) -> Dispute | None:
    """Returns a dispute if the logs cannot be of one history."""
    others = _others(latest, logs)
    opponents = [other for other in others if not _has_committed_entries(latest, other)]
    # A quorum has stored each committed entry, so most voters cannot lack one.
    lacking = [
        other for other in others if other.is_usable and not _has_committed_entries(other, latest)
    ]
    if 2 * len(latest.voters & {other.member_id for other in lacking}) > len(latest.voters):
        opponents = lacking
    return _divide(logs, opponents, is_about_keys=False)


def _dispute_about_keys(latest: EtcdLog, logs: Sequence[EtcdLog]) -> Dispute | None:
    """Returns a dispute unless all whose keys differ from `latest` are an outvoted minority."""
    opponents = _with_other_keys(latest, logs)
    if 2 * len(opponents) < len(logs):
        opponents = [other for other in opponents if not _is_outvoted(other, logs)]
    return _divide(logs, opponents, is_about_keys=True)


def _divide(
    logs: Sequence[EtcdLog], opponents: Sequence[EtcdLog], *, is_about_keys: bool
) -> Dispute | None:
    if not opponents:
        return None
    rest = [log for log in logs if log not in opponents]
    minority, others = sorted((opponents, rest), key=len)
    return Dispute(is_about_keys, minority, others)
