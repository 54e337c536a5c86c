"""What is wrong with a cluster, and what to do about it: the rules of `check`.

They are about what the members have to agree on, about the list of members, and about the machines.
"""

import math
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import Any, Final

from vard_http.health import metrics as shown
from vard_http.health.metrics import NO_LEADER, MemberMetrics
from vard_http.health.snapshot import Observation, PollFailure, Sample, largest_skew

LAG_WARN_ENTRIES: Final = 1000
"""A member that lacks more entries than this is behind."""

LAG_FAIL_ENTRIES: Final = 5000
"""A member that lacks more than this may need a whole snapshot: so many entries are kept for it."""

MAX_LEADER_CHANGES: Final = 3
MAX_LEADER_CHANGES_PER_HOUR: Final = 3.0
"""More changes of leader than both, for a member's whole life, are no accidents any more."""

SKEW_THRESHOLDS_SECONDS: Final = (0.5, 5.0)
"""An expiry is set by the clock of the member that is asked and carried out by the leader's, so
TTLs are wrong by as much as the clocks differ."""

FSYNC_THRESHOLDS_SECONDS: Final = (0.010, 0.100)
"""etcd's guide wants 99 % of the fsyncs below 10 ms; 100 ms is a whole heartbeat interval."""

USAGE_THRESHOLDS: Final = (0.8, 0.95)
"""Parts of a limit (quota, open files)."""

RESERVE_BYTES: Final = 32 << 20
"""vard_http refuses writes if the disk has less free than this and a snapshot."""

_UNKNOWN_MEMBER: Final = "0"
"""The member of a CORRUPT alarm when no majority tells which one is wrong."""


class Level(IntEnum):
    """How bad a finding is; the exit status of `check` is that of its worst."""

    OK = 0
    WARN = 1
    FAIL = 2


@dataclass(frozen=True, slots=True)
class Finding:
    """`member` is a name, empty if it concerns the cluster; `advice` is empty if all is well."""

    level: Level
    check: str
    text: str
    advice: str = ""
    member: str = ""


_TABLE = tomllib.loads(Path(__file__).with_name("findings.toml").read_text("utf-8"))


def make_finding(
    check: str, what: str, member: str = "", /, level: Level | None = None, **facts: object
) -> Finding:
    """A finding of findings.toml with its `facts`; `level` stands in place of the table's."""
    usual, text, advice = _TABLE[check][what]
    level = Level[usual.upper()] if level is None else level
    return Finding(level, check, text.format(**facts), advice.format(**facts), member)


def worst_level(findings: Iterable[Finding]) -> Level:
    """The level of the whole; OK without findings."""
    return max((one.level for one in findings), default=Level.OK)


def findings_to_json(findings: Sequence[Finding]) -> dict[str, Any]:
    return {
        "level": worst_level(findings).name.lower(),
        "findings": [
            {
                "level": one.level.name.lower(),
                "check": one.check,
                "member": one.member,
                "finding": one.text,
                "advice": one.advice,
            }
            for one in findings
        ],
    }


def check_health(seen: Observation) -> Iterator[Finding]:
    """Each member answers, and can have a read agreed on."""
    if seen.after.unreachable_message:
        yield make_finding("health", "nobody", reason=seen.after.unreachable_message)
        return
    sick = []
    for member in seen.after.members:
        name, answer = seen.after.name(member.id), seen.after.results[member.id]
        told = seen.health.get(member.id)
        if not member.client_urls:
            sick.append(make_finding("health", "not-started", name))
        elif isinstance(answer, PollFailure):
            sick.append(make_finding("health", "unreachable", name, reason=answer.reason))
        elif told is None or not told.healthy:
            reason = told.reason if told else "no answer to /health"
            sick.append(make_finding("health", "sick", name, reason=reason))
    yield from sick or [make_finding("health", "all", count=len(seen.after.members))]


def check_quorum(seen: Observation) -> Iterator[Finding]:
    """How many voters may still be lost."""
    samples = seen.after.samples()
    learners = {id for id, one in samples.items() if one.metrics.role == "learner"}
    voters = [one.id for one in seen.after.members if one.id not in learners]
    if not voters:
        return
    needed = len(voters) // 2 + 1
    # A member that answers here but does not follow the leader may be cut off from it.
    followed = [samples[id].metrics.leader for id in voters if id in samples]
    here = sum(seen.after.leader in (NO_LEADER, one) for one in followed)
    margin = here - needed
    what = "lost" if margin < 0 else "bare" if margin == 0 and len(voters) > 1 else "there"
    yield make_finding("quorum", what, here=here, voters=len(voters), needed=needed, margin=margin)


def check_leader(seen: Observation) -> Iterator[Finding]:
    """All who answer follow the same leader."""
    shot = seen.after
    followed = {id: one.metrics.leader for id, one in shot.samples().items()}
    if not followed:
        return
    if shot.leader == NO_LEADER:
        yield make_finding("leader", "none")
        return
    name = shot.name(shot.leader)
    others = {id: one for id, one in followed.items() if one != shot.leader}
    for id, other in others.items():
        told = shot.name(other) if other else "nobody"
        yield make_finding("leader", "other", shot.name(id), other=told, leader=name)
    if not others:
        yield make_finding("leader", "one" if shot.leader in followed else "silent", leader=name)


def check_term(seen: Observation) -> Iterator[Finding]:
    """The term is one and stays; elections are rare."""
    terms = {id: one.metrics.term for id, one in seen.after.samples().items()}
    if not terms:
        return
    before, latest, seconds = seen.before.term, seen.after.term, seen.after.at - seen.before.at
    if before not in (None, latest):
        yield make_finding("term", "moved", before=before, term=latest, seconds=seconds)
    elif len(set(terms.values())) > 1:
        told = ", ".join(f"{seen.after.name(id)} {value}" for id, value in terms.items())
        yield make_finding("term", "differs", terms=told)
    else:
        yield make_finding("term", "stays", term=latest, seconds=seconds)
    for id, one in seen.after.samples().items():
        changes, started = one.metrics.leader_changes, one.metrics.started
        if changes is None or started is None:
            continue
        hours = max(one.time - started, 1.0) / 3600
        if changes > MAX_LEADER_CHANGES and changes / hours > MAX_LEADER_CHANGES_PER_HOUR:
            yield make_finding(
                "term", "elections", seen.after.name(id), changes=changes, hours=hours
            )


def check_lag(seen: Observation) -> Iterator[Finding]:
    """Who answers has nearly all of the leader's log, and has applied what is committed."""
    most = 0
    for name, one in seen.after.named_metrics():
        missing, unapplied = seen.after.lag(one), one.commit - one.applied
        most = max(most, missing, unapplied)
        if missing > LAG_WARN_ENTRIES:
            level = Level.FAIL if missing > LAG_FAIL_ENTRIES else Level.WARN
            yield make_finding("lag", "lacks", name, level=level, missing=missing)
        if unapplied > LAG_WARN_ENTRIES:
            yield make_finding("lag", "unapplied", name, unapplied=unapplied)
    if seen.after.samples() and most <= LAG_WARN_ENTRIES:
        yield make_finding("lag", "small", most=most)


def check_peers(seen: Observation) -> Iterator[Finding]:
    """Members that answer here are connected to each other."""
    name, answering = seen.after.name, seen.after.samples()
    pairs = {
        (id, other): connected
        for id, one in answering.items()
        for other, connected in one.metrics.connected.items()
        if other != id and other in answering
    }
    for (id, other), connected in pairs.items():
        if not connected:
            yield make_finding("peers", "cut", name(id), other=name(other))
    if pairs and all(pairs.values()):
        yield make_finding("peers", "all")


def check_data(seen: Observation) -> Iterator[Finding]:
    """No member has a CORRUPT alarm, and the leader has found the members' v3 data equal."""
    shot = seen.after
    # The leader's alarms are current; a member that lags may still have one that was disarmed.
    leading = shot.samples().get(shot.leader)
    told = [leading.metrics] if leading else [one for _, one in shot.named_metrics()]
    alarmed = sorted({id for one in told for id in one.corrupt})
    for id in alarmed:
        if id == _UNKNOWN_MEMBER:
            yield make_finding("data", "no-majority")
        elif id in shot.results:
            name = shot.name(id)
            urls = next(",".join(one.peer_urls) for one in shot.members if one.id == id)
            yield make_finding("data", "corrupt", name, id=id, name=name, urls=urls)
        else:
            yield make_finding("data", "removed", id=id)
    if leading and not alarmed:
        last = leading.metrics
        if last.different_members:
            yield make_finding("data", "undecided", revision=last.compared_revision)
        elif last.equal_members > 1:
            equal, count = last.equal_members, len(shot.members)
            yield make_finding(
                "data", "equal", equal=equal, count=count, revision=last.compared_revision
            )


def check_member_lists(seen: Observation) -> Iterator[Finding]:
    """All members list the same members, of the same cluster."""
    ids = Counter(one.cluster_id for one in seen.member_lists.values() if one.cluster_id)
    views = Counter(one.members for one in seen.member_lists.values())
    if not views:
        return
    usual_id = ids.most_common(1)[0][0] if ids else ""
    usual = views.most_common(1)[0][0]
    wrong = []
    for id, listing in seen.member_lists.items():
        name, cluster = seen.after.name(id), listing.cluster_id
        if cluster and cluster != usual_id:
            wrong.append(make_finding("members", "foreign", name, cluster=cluster, usual=usual_id))
        elif listing.members != usual:
            level = Level.FAIL if cluster != usual_id else Level.WARN
            wrong.append(make_finding("members", "others", name, level=level))
    for name, count in Counter(one.name for one in usual if one.name).items():
        if count > 1:
            wrong.append(make_finding("members", "namesakes", count=count, name=name))
    yield from wrong or [make_finding("members", "same", count=len(usual))]


def check_urls(seen: Observation) -> Iterator[Finding]:
    """Each advertised client URL leads to its member."""
    wrong = []
    for member in seen.after.members:
        name, answering = seen.after.name(member.id), seen.after.samples().get(member.id)
        for url in member.client_urls:
            answer = seen.urls.get(url)
            if isinstance(answer, Sample) and answer.metrics.id != member.id:
                other = seen.after.name(answer.metrics.id) or "something else"
                wrong.append(make_finding("urls", "elsewhere", name, url=url, other=other))
            elif isinstance(answer, PollFailure) and answering is not None:
                reason, address = answer.reason, answering.address
                wrong.append(
                    make_finding("urls", "silent", name, url=url, reason=reason, address=address)
                )
    for url in seen.endpoints:
        answer = seen.urls.get(url)
        if isinstance(answer, Sample) and answer.metrics.id not in seen.after.results:
            wrong.append(make_finding("urls", "stranger", url=url))
    yield from wrong
    if seen.after.samples() and not wrong:
        yield make_finding("urls", "right")


def check_learners(seen: Observation) -> Iterator[Finding]:
    """Nobody stays a learner."""
    for name, one in seen.after.named_metrics():
        if one.role == "learner":
            yield make_finding("members", "learner", name)


def check_versions(seen: Observation) -> Iterator[Finding]:
    """All run the same version."""
    told = [(name, one) for name, one in seen.after.named_metrics() if one.version]
    if len({one.version for _, one in told}) > 1:
        mix = sorted(f"{name} {one.version}" for name, one in told)
        yield make_finding("version", "differs", mix=", ".join(mix))
    elif told:
        _, one = told[0]
        yield make_finding("version", "same", version=one.version, cluster=one.cluster_version)


def check_clocks(seen: Observation) -> Iterator[Finding]:
    """The members' clocks agree."""
    skew = largest_skew(seen.offsets)
    if skew is not None:
        level = _level(skew.minimum, SKEW_THRESHOLDS_SECONDS)
        yield make_finding(
            *("clock", "apart" if level else "together"),
            level=level,
            one=seen.after.name(skew.first),
            other=seen.after.name(skew.second),
            estimate=shown.format_seconds(skew.estimate),
            error=shown.format_seconds(skew.error),
        )


def check_disk(seen: Observation) -> Iterator[Finding]:
    """The log becomes durable fast."""
    told = seen.after.named_metrics()
    fsyncs = sorted((p99, name) for name, one in told if (p99 := one.fsync_seconds) is not None)
    for p99, name in fsyncs:
        if level := _level(p99, FSYNC_THRESHOLDS_SECONDS):
            yield make_finding("disk", "slow", name, level=level, time=shown.format_seconds(p99))
    if fsyncs and not _level(fsyncs[-1][0], FSYNC_THRESHOLDS_SECONDS):
        p99, name = fsyncs[-1]
        yield make_finding("disk", "fast", time=shown.format_seconds(p99), name=name)


def check_space(seen: Observation) -> Iterator[Finding]:
    """There is room for more data, in the quota and on the disk."""
    told = seen.after.named_metrics()
    wanting = [finding for name, one in told for finding in _room(one, name)]
    yield from wanting
    if told and not wanting:
        most = max((one.stored for _, one in told if one.stored is not None), default=None)
        yield make_finding("space", "left", stored=shown.format_size(most))


def _room(one: MemberMetrics, name: str) -> Iterator[Finding]:
    if one.no_space:
        yield make_finding("space", "none", name)
    elif one.quota and one.quota_used is not None:
        part = one.quota_used / one.quota
        if level := _level(part, USAGE_THRESHOLDS):
            told, quota = f"{part:.0%}", shown.format_size(one.quota)
            yield make_finding("space", "quota", name, level=level, part=told, quota=quota)
    if one.disk_free is not None:
        needed = RESERVE_BYTES + (one.stored or 0.0)
        if one.disk_free < 4 * needed:
            level = Level.FAIL if one.disk_free < needed else Level.WARN
            free, least = shown.format_size(one.disk_free), shown.format_size(needed)
            yield make_finding("space", "disk", name, level=level, free=free, least=least)


def check_open_files(seen: Observation) -> Iterator[Finding]:
    """There are file descriptors left for connections."""
    parts = []
    for name, one in seen.after.named_metrics():
        if one.open_files is not None and one.max_files:
            parts.append(one.open_files / one.max_files)
            if level := _level(parts[-1], USAGE_THRESHOLDS):
                yield make_finding("files", "many", name, level=level, part=f"{parts[-1]:.0%}")
    most = max(parts, default=0.0)
    if parts and not _level(most, USAGE_THRESHOLDS):
        yield make_finding("files", "few", most=math.ceil(most * 100))


def _level(value: float, bounds: tuple[float, float]) -> Level:
    warn, fail = bounds
    return Level.FAIL if value > fail else Level.WARN if value > warn else Level.OK


_OF_AGREEMENT: Final = (
    check_health,
    check_quorum,
    check_leader,
    check_term,
    check_lag,
    check_peers,
    check_data,
)
_OF_MEMBERS: Final = (check_member_lists, check_learners, check_urls, check_versions)
_OF_MACHINES: Final = (check_clocks, check_disk, check_space, check_open_files)
RULES: Final = (*_OF_AGREEMENT, *_OF_MEMBERS, *_OF_MACHINES)


def run_checks(seen: Observation) -> list[Finding]:
    return [finding for rule in RULES for finding in rule(seen)]
