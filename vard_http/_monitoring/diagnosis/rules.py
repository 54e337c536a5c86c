"""The rules of `vardctl check`, which turn an Observation into findings.

The rules cover consensus, membership, requests and hosts. findings.toml has their texts.
"""

import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from vard_http._dial.tls_errors import is_tls_failure
from vard_http._dial.validity import EXPIRY_WARNING_SECONDS
from vard_http._monitoring.diagnosis.clock import largest_skew
from vard_http._monitoring.diagnosis.findings import (
    Finding,
    Level,
    make_finding,
)
from vard_http._monitoring.diagnosis.metrics import (
    NO_LEADER,
    BackupStatus,
    CertificateStatus,
    FillingPrefix,
    MemberMetrics,
    p99_between,
)
from vard_http._monitoring.diagnosis.quorum import QuorumCount, count_quorum
from vard_http._monitoring.diagnosis.snapshot import (
    NOT_SERVING,
    ClusterSnapshot,
    Observation,
    PollFailure,
    Sample,
)
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._util.formatting import (
    format_age,
    format_rate,
    format_seconds,
    format_size,
    pluralize,
    pluralize_all,
)


class Thresholds(NamedTuple):
    """Holds the values above which a measurement is a warning or a failure."""

    warn: float
    fail: float

    def level(self, value: float) -> Level:
        """Returns the severity of a measurement."""
        if value > self.fail:
            return Level.FAIL
        return Level.WARN if value > self.warn else Level.OK


LAG_WARN_ENTRIES: Final = 1000

LAG_FAIL_ENTRIES: Final = 5000
"""The leader retains this many entries, so a member that lacks more may need a snapshot."""

MAX_LEADER_CHANGES: Final = 3
MAX_LEADER_CHANGES_PER_HOUR: Final = 3.0
"""A member that reports no recent leader changes must exceed both limits over its uptime."""

SKEW_THRESHOLDS_SECONDS: Final = Thresholds(warn=0.5, fail=5.0)
"""The member that receives a write sets the expiry time, and the leader enforces it. TTLs can
therefore last longer by the skew between the clocks."""

FSYNC_THRESHOLDS_SECONDS: Final = Thresholds(warn=0.010, fail=0.100)
"""etcd recommends a p99 fsync latency below 10 ms, and 100 ms is a whole heartbeat interval."""

HUNG_DISK_SECONDS: Final = 2.0
"""A write that never ends is in no histogram, so its age is judged."""

SLOW_REQUESTS_SECONDS: Final = 1.0
"""Kubernetes aims to serve 99% of its requests within this time, which etcd alone must not take."""

MIN_JUDGED_REQUESTS_PER_SECOND: Final = 1.0
"""At a lower rate, a single request would decide the 99th percentile."""

USAGE_THRESHOLDS: Final = Thresholds(warn=0.8, fail=0.95)
"""These fractions apply to the storage quota and to the limit on open files."""

RESERVE_BYTES: Final = 32 << 20
"""vard_http rejects writes if free disk space is below this plus the size of a snapshot."""

_KEY_MEMORY_WARN_RATIO: Final = 0.75

_DISK_WARN_FACTOR: Final = 4
"""Free disk space below this multiple of the required space is a warning."""

BACKUP_OVERDUE_INTERVALS: Final = 2
BACKUP_OVERDUE_MARGIN_SECONDS: Final = 10
"""A scheduled backup is overdue after this many intervals, plus the margin for very short ones."""

_LOCAL_PLAIN_URL: Final = re.compile(r"unix:|http://(localhost|127\.[\d.]+|\[::1\])(:|$)")

BACKUP_BEHIND_SECONDS: Final = 10
"""A continuous backup promises to lose no more than this."""

_UNKNOWN_MEMBER: Final = "0"
"""A CORRUPT alarm has this member ID if no majority shows which member is wrong."""

_STANDBY_OUTCOMES: Final = {
    "stopped": "stopped",
    "paused": "paused",
    **dict.fromkeys(("fencing", "drained", "aborting"), "takeover"),
}

_SECONDS_PER_HOUR: Final = 3600


def check_health(observation: Observation) -> Iterator[Finding]:
    """Checks that every member responds and can serve a quorum read."""
    snapshot = observation.after
    if snapshot.unreachable_message:
        yield from _endpoint_problems(snapshot)
        return
    rejoining = {id for _, metrics in snapshot.named_metrics() for id in metrics.rejoining}
    problems = []
    for member in snapshot.members:
        name = snapshot.name(member.id)
        result = snapshot.results[member.id]
        health = observation.health.get(member.id)
        if member.id in rejoining:
            problems.append(make_finding("health", "rejoining", name))
        elif not member.client_urls:  # a member publishes its client URLs when it first starts
            urls = _peer_urls(snapshot, member.id)
            problems.append(make_finding("health", "not-started", name, urls=urls))
        elif isinstance(result, PollFailure):
            outcome = _known_cause(result.reason) or "unreachable"
            problems.append(make_finding("health", outcome, name, reason=result.reason))
        elif health is None or not health.healthy:
            reason = health.reason if health else "no response from /health"
            problems.append(make_finding("health", "unhealthy", name, reason=reason))
    members_are = pluralize_all(len(snapshot.members), "member is", "members are")
    yield from problems or [make_finding("health", "ok", members_are=members_are)]


def _endpoint_problems(snapshot: ClusterSnapshot) -> Iterator[Finding]:
    """Reports why endpoints fail. It blames their choice only if none shows a server."""
    if not any(map(_known_cause, snapshot.endpoint_errors.values())):
        yield make_finding("health", "no-members", reason=snapshot.unreachable_message)
        return
    for url, reason in snapshot.endpoint_errors.items():
        yield make_finding("health", _known_cause(reason) or "unreachable", url, reason=reason)


def _known_cause(reason: str) -> str | None:
    if reason.startswith(NOT_SERVING):
        return "not-serving"
    return "tls" if is_tls_failure(reason) else None


def check_quorum(observation: Observation) -> Iterator[Finding]:
    """Checks how many more voters can fail before the cluster loses its quorum."""
    count = count_quorum(observation.after)
    if not count.voters:
        return
    of_voters = f"of {pluralize(count.voters, 'voter', 'voters')}"
    yield make_finding(
        "quorum",
        _quorum_outcome(count),
        active=pluralize(count.active, f"{of_voters} is active", f"{of_voters} are active"),
        needed=pluralize(count.needed, "is needed", "are needed"),
        margin=count.active - count.needed,
    )


def _quorum_outcome(count: QuorumCount) -> str:
    """Chooses the finding. Only "lost" advises a restore, and no leader must be left for that."""
    margin = count.active - count.needed
    if margin < 0 <= margin + count.full:
        return "full"
    if not count.has_leader:
        return "lost" if margin < 0 else "no-leader"
    if margin < 0:
        return "stalled" if count.is_certain else "unseen"
    if margin == 0 and count.voters > 1:  # a single member is not expected to have a margin
        # Adding a voter while one is down raises the quorum, so that case has other advice.
        return "no-margin" if count.active < count.voters else "two-voters"
    return "ok"


def check_leader(observation: Observation) -> Iterator[Finding]:
    """Checks that all responding members follow the same leader."""
    snapshot = observation.after
    followed = {id: sample.metrics.leader for id, sample in snapshot.samples().items()}
    if not followed:
        return
    if snapshot.leader == NO_LEADER:
        yield make_finding("leader", "none")
        return
    leader_name = snapshot.name(snapshot.leader)
    dissenters = {id: leader for id, leader in followed.items() if leader != snapshot.leader}
    for id, leader in dissenters.items():
        other = snapshot.name(leader) if leader else "no leader"
        yield make_finding("leader", "differs", snapshot.name(id), other=other, leader=leader_name)
    if not dissenters:
        outcome = "ok" if snapshot.leader in followed else "unreachable"
        yield make_finding("leader", outcome, leader=leader_name)


def check_term(observation: Observation) -> Iterator[Finding]:
    """Checks that all members have the same, stable term, and that elections are rare."""
    snapshot = observation.after
    terms = {id: sample.metrics.term for id, sample in snapshot.samples().items()}
    if not terms:
        return
    before = observation.before.term
    seconds = snapshot.at - observation.before.at
    if before not in (None, snapshot.term) and not _was_leadership_transferred(observation):
        yield make_finding("term", "changed", before=before, term=snapshot.term, seconds=seconds)
    elif len(set(terms.values())) > 1:
        listed = ", ".join(f"{snapshot.name(id)} {term}" for id, term in terms.items())
        yield make_finding("term", "differs", terms=listed)
    else:
        yield make_finding("term", "ok", term=snapshot.term, seconds=seconds)
    for id, sample in snapshot.samples().items():
        if (recent := sample.metrics.recent_leader_changes) is not None:
            if recent > MAX_LEADER_CHANGES:
                yield make_finding("term", "recent-elections", snapshot.name(id), changes=recent)
            continue
        changes = sample.metrics.leader_changes
        if changes is None or sample.metrics.started is None:
            continue
        hours = max(sample.time - sample.metrics.started, 1.0) / _SECONDS_PER_HOUR
        if changes > MAX_LEADER_CHANGES and changes / hours > MAX_LEADER_CHANGES_PER_HOUR:
            yield make_finding("term", "elections", snapshot.name(id), changes=changes, hours=hours)


def _was_leadership_transferred(observation: Observation) -> bool:
    """Returns whether a voter has gone from the old term to the new leader without an election."""
    earlier = observation.before.samples()
    for id, sample in observation.after.samples().items():
        new = sample.metrics
        if id not in earlier or new.elections is None or new.role == "learner":
            continue
        old = earlier[id].metrics
        has_followed = (old.term, new.term) == (observation.before.term, observation.after.term)
        if (
            has_followed
            and new.leader
            and (old.elections, old.started) == (new.elections, new.started)
        ):
            return True
    return False


def check_lag(observation: Observation) -> Iterator[Finding]:
    """Checks that each member has nearly all of the leader's log and applies it promptly."""
    snapshot = observation.after
    max_lag = 0
    for name, metrics in snapshot.named_metrics():
        missing = snapshot.lag(metrics)
        unapplied = metrics.commit - metrics.applied
        max_lag = max(max_lag, missing, unapplied)
        if missing > LAG_WARN_ENTRIES:
            level = Level.FAIL if missing > LAG_FAIL_ENTRIES else Level.WARN
            yield make_finding("lag", "behind", name, level=level, missing=missing)
        if unapplied > LAG_WARN_ENTRIES:
            yield make_finding("lag", "unapplied", name, unapplied=unapplied)
    if snapshot.samples() and max_lag <= LAG_WARN_ENTRIES:
        yield make_finding("lag", "ok", entries=pluralize(max_lag, "entry", "entries"))


def check_peers(observation: Observation) -> Iterator[Finding]:
    """Checks that the responding members are connected to each other."""
    snapshot = observation.after
    samples = snapshot.samples()
    links = {
        (id, peer): connected
        for id, sample in samples.items()
        for peer, connected in sample.metrics.connected.items()
        if peer != id and peer in samples
    }
    # A member that no leader reaches serves no clients, so only the others can report it.
    for id, sample in samples.items():
        one_way = sample.metrics.one_way_peers
        links |= {(id, peer): False for peer in one_way if peer in snapshot.results}
    for (id, peer), connected in links.items():
        if not connected:
            outcome = "one-way" if peer in samples[id].metrics.one_way_peers else "disconnected"
            yield make_finding(
                "peers",
                outcome,
                snapshot.name(id),
                peer=snapshot.name(peer),
                id=peer,
                urls=_peer_urls(snapshot, peer),
            )
    if links and all(links.values()):
        yield make_finding("peers", "ok")


def check_data(observation: Observation) -> Iterator[Finding]:
    """Checks that there is no CORRUPT alarm and that the leader found the v3 data equal."""
    snapshot = observation.after
    leader = snapshot.samples().get(snapshot.leader)
    # The leader's alarms are current. A lagging member may still have one that was disarmed.
    reporters = [leader] if leader else list(snapshot.samples().values())
    alarmed_ids = sorted({id for sample in reporters for id in sample.metrics.corrupt})
    for id in alarmed_ids:
        if id == _UNKNOWN_MEMBER:
            yield make_finding("data", "no-majority")
        elif id in snapshot.results:
            name = snapshot.name(id)
            urls = _peer_urls(snapshot, id)
            yield make_finding("data", "corrupt", name, id=id, name=name, urls=urls)
        elif is_hand_back_fence(int(id, 16)):
            yield make_finding("data", "hand-back")
        else:
            yield make_finding("data", "removed-member", id=id)
    if leader and not alarmed_ids:
        revision = leader.metrics.compared_revision
        equal = leader.metrics.equal_members
        if leader.metrics.different_members:
            yield make_finding("data", "undecided", revision=revision)
        elif equal > 1:  # the count includes the leader itself
            count = len(snapshot.members)
            yield make_finding("data", "ok", equal=equal, count=count, revision=revision)


def _peer_urls(snapshot: ClusterSnapshot, id: str) -> str:
    member = next(member for member in snapshot.members if member.id == id)
    return ",".join(member.peer_urls)


def check_member_lists(observation: Observation) -> Iterator[Finding]:
    """Checks that all members report the same cluster ID and members, with unique names."""
    member_lists = observation.member_lists
    if not member_lists:
        return
    id_counts = Counter(listed.cluster_id for listed in member_lists.values() if listed.cluster_id)
    list_counts = Counter(listed.members for listed in member_lists.values())
    majority_id = id_counts.most_common(1)[0][0] if id_counts else ""
    majority_members = list_counts.most_common(1)[0][0]
    problems = []
    for id, listed in member_lists.items():
        name = observation.after.name(id)
        if listed.cluster_id and listed.cluster_id != majority_id:
            problems.append(
                make_finding(
                    "members",
                    "other-cluster",
                    name,
                    cluster=listed.cluster_id,
                    majority=majority_id,
                    id=id,
                    name=name,
                    urls=_peer_urls(observation.after, id),
                )
            )
        elif listed.members != majority_members:
            # With the same cluster ID, the member may only be lagging.
            level = Level.FAIL if listed.cluster_id != majority_id else Level.WARN
            problems.append(make_finding("members", "differs", name, level=level))
    for name, count in Counter(member.name for member in majority_members if member.name).items():
        if count > 1:
            problems.append(make_finding("members", "duplicate-name", count=count, name=name))
    problems = problems or list(_check_initial_clusters(observation.after))
    outcome = "single" if len(majority_members) == 1 else "ok"
    yield from problems or [make_finding("members", outcome, count=len(majority_members))]


def _check_initial_clusters(snapshot: ClusterSnapshot) -> Iterator[Finding]:
    """Yields the members whose configuration lists other members than the cluster has.

    While an entry of the member list is incomplete or in doubt, the list is no model to copy.
    """
    reports = snapshot.named_metrics()
    has_unstarted = not all(member.name for member in snapshot.members)
    if has_unstarted or any(metrics.unlisted_peer_urls for _, metrics in reports):
        return
    listed = ",".join(f"{each.name}={url}" for each in snapshot.members for url in each.peer_urls)
    for name, metrics in reports:
        if metrics.has_stale_initial_cluster:
            yield make_finding("members", "stale-configuration", name, listed=listed)


def check_urls(observation: Observation) -> Iterator[Finding]:
    """Checks that each listed URL is that of its member, and each endpoint that of a member."""
    snapshot = observation.after
    problems = []
    for member in snapshot.members:
        name = snapshot.name(member.id)
        sample = snapshot.samples().get(member.id)
        if sample is not None and (advertised := sample.metrics.unlisted_peer_urls):
            listed = ",".join(member.peer_urls)
            problems.append(
                make_finding(
                    "urls", "peer-differs", name, id=member.id, listed=listed, advertised=advertised
                )
            )
        for url in member.client_urls:
            result = observation.urls.get(url)
            if isinstance(result, Sample) and result.metrics.id != member.id:
                other = snapshot.name(result.metrics.id) or "something else"
                problems.append(make_finding("urls", "wrong-member", name, url=url, other=other))
            elif isinstance(result, PollFailure) and sample is not None:
                # The member is up, so the URL is at fault. check_health reports a dead member.
                problems.append(
                    make_finding(
                        "urls",
                        "unreachable",
                        name,
                        url=url,
                        reason=result.reason,
                        address=sample.address,
                    )
                )
    for url in observation.endpoints:
        result = observation.urls.get(url)
        if isinstance(result, Sample) and result.metrics.id not in snapshot.results:
            problems.append(make_finding("urls", "not-a-member", url=url))
    yield from problems
    if snapshot.samples() and not problems:
        yield make_finding("urls", "ok")


def check_learners(observation: Observation) -> Iterator[Finding]:
    """Reports members that are still learners, and those that have repaired themselves."""
    rejoins = max((metrics.rejoins for _, metrics in observation.after.named_metrics()), default=0)
    if rejoins:
        yield make_finding("members", "rejoined", count=rejoins)
    for name, metrics in observation.after.named_metrics():
        if metrics.role == "learner":
            yield make_finding("members", "learner", name, id=metrics.id)


def check_versions(observation: Observation) -> Iterator[Finding]:
    """Checks that all members run the same version."""
    members = [
        (name, metrics) for name, metrics in observation.after.named_metrics() if metrics.version
    ]
    if len({metrics.version for _, metrics in members}) > 1:
        versions = sorted(f"{name} {metrics.version}" for name, metrics in members)
        yield make_finding("version", "differs", versions=", ".join(versions))
    elif members:
        _, first = members[0]
        yield make_finding("version", "ok", version=first.version, cluster=first.cluster_version)


def check_settings(observation: Observation) -> Iterator[Finding]:
    """Checks the flags that must agree between members, and for --force-new-cluster."""
    members = observation.after.named_metrics()
    problems = []
    for flag in sorted({flag for _, metrics in members for flag in metrics.settings}):
        names_by_value: dict[str, list[str]] = {}
        for name, metrics in members:
            if flag in metrics.settings:
                names_by_value.setdefault(metrics.settings[flag], []).append(name)
        if len(names_by_value) > 1:
            values = (f"{value} on {', '.join(names)}" for value, names in names_by_value.items())
            problems.append(
                make_finding("settings", "differs", flag=flag, values="; ".join(values))
            )
    yield from problems
    compared = sum(bool(metrics.settings) for _, metrics in members)
    if compared > 1 and not problems:
        yield make_finding("settings", "ok", count=compared)
    for name, metrics in members:
        if metrics.has_force_flag:
            yield make_finding("settings", "force", name)


def check_requests(observation: Observation) -> Iterator[Finding]:
    """Reports each API's recent rate, and checks its p99 latency on each member."""
    snapshot = observation.after
    for api, total in snapshot.apis().items():
        problems = [
            make_finding(
                "requests", "slow", name, api=api, latency=format_seconds(load.p99_seconds)
            )
            for name, metrics in snapshot.named_metrics()
            if (load := metrics.apis.get(api))
            and load.requests_per_second >= MIN_JUDGED_REQUESTS_PER_SECOND
            and load.p99_seconds is not None
            and load.p99_seconds > SLOW_REQUESTS_SECONDS
        ]
        rate = format_rate(total.requests_per_second)
        if problems:
            yield from problems
        elif total.p99_seconds is None:
            yield make_finding("requests", "idle", api=api, rate=rate)
        else:
            latency = format_seconds(total.p99_seconds)
            yield make_finding("requests", "ok", api=api, rate=rate, latency=latency)


def check_clocks(observation: Observation) -> Iterator[Finding]:
    """Checks the skew between the members' clocks."""
    skew = largest_skew(observation.offsets)
    if skew is None:
        return
    level = SKEW_THRESHOLDS_SECONDS.level(skew.minimum)
    yield make_finding(
        "clock",
        "ok" if level is Level.OK else "skewed",
        level=level,
        first=observation.after.name(skew.first),
        second=observation.after.name(skew.second),
        estimate=format_seconds(skew.estimate),
        error=format_seconds(skew.error),
    )


def check_disk(observation: Observation) -> Iterator[Finding]:
    """Checks each member's recent p99 fsync latency. An idle member has none."""
    hung = _hung_disks(observation.after)
    for id, stalled in hung.items():
        yield make_finding("disk", "hangs", observation.after.name(id), age=format_seconds(stalled))
    latencies = sorted(
        (seconds, observation.after.name(id))
        for id in observation.after.samples()
        if id not in hung and (seconds := _recent_fsync_seconds(observation, id)) is not None
    )
    if not latencies:
        return
    for p99, name in latencies:
        if level := FSYNC_THRESHOLDS_SECONDS.level(p99):
            yield make_finding("disk", "slow", name, level=level, latency=format_seconds(p99))
    p99, name = latencies[-1]
    if FSYNC_THRESHOLDS_SECONDS.level(p99) is Level.OK and not hung:
        yield make_finding("disk", "ok", latency=format_seconds(p99), name=name)


def _hung_disks(snapshot: ClusterSnapshot) -> dict[str, float]:
    """Maps the ID of each member whose disk hangs to the age of its write in seconds."""
    return {
        id: stalled
        for id, sample in snapshot.samples().items()
        if (stalled := sample.metrics.disk_stalled_seconds or 0.0) > HUNG_DISK_SECONDS
    }


def _recent_fsync_seconds(observation: Observation, id: str) -> float | None:
    """Returns the latency that a member reports, or else the one between the two polls."""
    after = observation.after.samples()[id].metrics
    before = observation.before.samples().get(id)
    if after.fsync_seconds is not None or before is None:
        return after.fsync_seconds
    return p99_between(before.metrics.fsync_buckets, after.fsync_buckets)


def check_space(observation: Observation) -> Iterator[Finding]:
    """Checks that there is no NOSPACE alarm, and space in each API's quota and on each disk."""
    snapshot = observation.after
    members = snapshot.named_metrics()
    apis = snapshot.apis()
    problems = []
    # v3's alarm is replicated, so it is reported once for the whole cluster.
    if "v3" in apis and any("v3-alarm" in metrics.no_space_causes for _, metrics in members):
        stored = format_size(apis["v3"].data_bytes)
        quota = format_size(apis["v3"].quota_bytes)
        problems.append(make_finding("space", "v3-alarm", stored=stored, quota=quota))
    problems += _filling_problems(each for _, metrics in members for each in metrics.filling)
    for name, metrics in members:
        problems += (*_quota_problems(metrics, name), *_disk_problems(metrics, name))
        problems += _memory_problems(metrics, name)
    yield from problems
    if members and not problems:
        sizes = [metrics.stored for _, metrics in members if metrics.stored is not None]
        by_api = " and ".join(f"{format_size(apis[api].data_bytes)} in {api}" for api in apis)
        yield make_finding("space", "ok", stored=by_api or format_size(max(sizes, default=None)))


def _filling_problems(reports: Iterable[FillingPrefix]) -> Iterator[Finding]:
    """Yields the most urgent report of each prefix, as all members hold the same keys."""
    by_urgency = sorted(reports, key=lambda each: -each.seconds_left)
    for each in {(each.limit, each.prefix): each for each in by_urgency}.values():
        forecast = "it does not grow now"
        if math.isfinite(each.seconds_left):
            forecast = f"{format_age(each.seconds_left)} left at this rate"
        is_memory = each.limit == "memory"
        yield make_finding(
            "space",
            "filling" if each.seconds_left else "rejecting",
            prefix=each.prefix,
            client=each.client,
            usage=each.level,
            limit="the memory for keys" if is_memory else "the quota",
            setting="the memory limit" if is_memory else "--quota-backend-bytes",
            forecast=forecast,
        )


def _memory_problems(metrics: MemberMetrics, name: str) -> Iterator[Finding]:
    """Reports the memory for keys, unless a finding already names the v3 prefix that fills it."""
    if any(each.limit == "memory" and each.client != "unknown" for each in metrics.filling):
        return
    for enforced, usage in metrics.key_memory.items():
        if usage >= 1 and enforced == "true":
            yield make_finding("space", "memory-full", name, usage=usage)
        elif usage >= _KEY_MEMORY_WARN_RATIO:
            yield make_finding("space", "memory-low", name, usage=usage)


def _quota_problems(metrics: MemberMetrics, name: str) -> Iterator[Finding]:
    causes = metrics.no_space_causes
    if "v2-quota" in causes:
        yield make_finding("space", "v2-full", name)
    elif metrics.no_space and not causes:
        yield make_finding("space", "alarm", name)
    usages: dict[str, tuple[float | None, float | None]] = {
        f"{api}-quota": (each.data_bytes, each.quota_bytes)
        for api, each in metrics.apis.items()
        if not any(cause.startswith(api) for cause in causes)
    }
    if metrics.recovers_from_quota:
        usages.pop("v3-quota", None)  # Old revisions are meant to fill it.
    if not (metrics.apis or metrics.no_space):
        usages["quota"] = (metrics.quota_used, metrics.quota)
    for outcome, (used, quota) in usages.items():
        if quota and used is not None and (level := USAGE_THRESHOLDS.level(used / quota)):
            yield make_finding(
                "space", outcome, name, level, usage=used / quota, quota=format_size(quota)
            )


def _disk_problems(metrics: MemberMetrics, name: str) -> Iterator[Finding]:
    if "disk" in metrics.no_space_causes:
        yield make_finding("space", "disk-full", name, free=format_size(metrics.disk_free))
        return
    if metrics.disk_free is not None:
        required = RESERVE_BYTES + (metrics.stored or 0.0)
        if metrics.disk_free < _DISK_WARN_FACTOR * required:
            yield make_finding(
                "space",
                "disk",
                name,
                level=Level.FAIL if metrics.disk_free < required else Level.WARN,
                free=format_size(metrics.disk_free),
                required=format_size(required),
            )


def check_shares(observation: Observation) -> Iterator[Finding]:
    """Names the clients that would have used up a budget of all clients."""
    for name, metrics in observation.after.named_metrics():
        for budget, address in metrics.reached_shares:
            yield make_finding("clients", "share", name, budget=budget, address=address)


def check_open_files(observation: Observation) -> Iterator[Finding]:
    """Checks that each member has file descriptors left for new connections."""
    usages = []
    for name, metrics in observation.after.named_metrics():
        if metrics.open_files is not None and metrics.max_files:
            usage = metrics.open_files / metrics.max_files
            usages.append(usage)
            if level := USAGE_THRESHOLDS.level(usage):
                yield make_finding("files", "near-limit", name, level=level, usage=usage)
    if usages and USAGE_THRESHOLDS.level(max(usages)) is Level.OK:
        yield make_finding("files", "ok", percent=math.ceil(max(usages) * 100))


def check_certificates(observation: Observation) -> Iterator[Finding]:
    """Checks that no server, peer or CA certificate of a member is unusable or expires soon."""
    are_usable = True
    remaining = []
    for name, metrics in observation.after.named_metrics():
        yield from expiry_problems(metrics.certificates, name)
        remaining += [each.remaining_seconds for each in metrics.certificates]
        for reason in metrics.peer_certificate_problems:
            are_usable = False
            yield make_finding("tls", "unusable", name, reason=reason)
        if reason := metrics.server_certificate_problem:
            are_usable = False
            yield make_finding("tls", "unloadable", name, reason=reason)
    if are_usable and remaining and min(remaining) >= EXPIRY_WARNING_SECONDS:
        yield make_finding("tls", "ok", time=format_age(min(remaining)))


def expiry_problems(certificates: Iterable[CertificateStatus], holder: str) -> Iterator[Finding]:
    for each in certificates:
        if each.remaining_seconds < EXPIRY_WARNING_SECONDS:
            outcome = "expiring" if each.remaining_seconds > 0 else "expired"
            time = format_age(abs(each.remaining_seconds))
            yield make_finding(
                "tls", outcome, holder, file=each.file, subject=each.subject, time=time
            )


def check_backups(observation: Observation) -> Iterator[Finding]:
    """Checks that each member with --backup-dir has a recent backup, and that none is failing."""
    if _is_deployment_without_backups(observation.after):
        yield make_finding("backup", "none")
    for name, metrics in observation.after.named_metrics():
        if metrics.backup is not None:
            yield _backup_finding(metrics.backup, name)
            if metrics.backup.limited_to:
                yield make_finding("backup", "limited", name, count=metrics.backup.limited_to)
            if metrics.backup.foreign_files:
                yield make_finding("backup", "foreign", name, count=metrics.backup.foreign_files)


def _is_deployment_without_backups(cluster: ClusterSnapshot) -> bool:
    """Returns whether no member writes backups, although the cluster is not just a local trial.

    A member that does not respond may write them. etcd cannot, and a standby is itself a copy.
    """
    members = [metrics for _, metrics in cluster.named_metrics()]
    if len(members) < len(cluster.members):
        return False
    if any(each.backup or each.standby or not each.apis for each in members):
        return False
    urls = [url for member in cluster.members for url in (*member.client_urls, *member.peer_urls)]
    return not all(map(_LOCAL_PLAIN_URL.match, urls))


def _backup_finding(status: BackupStatus, name: str) -> Finding:
    if status.age_seconds is None:
        outcome = "never" if status.failure else "none-yet"
        return make_finding("backup", outcome, name, reason=status.failure)
    limit = BACKUP_OVERDUE_INTERVALS * status.interval_seconds + BACKUP_OVERDUE_MARGIN_SECONDS
    is_overdue = status.age_seconds > (BACKUP_BEHIND_SECONDS if status.is_continuous else limit)
    values = {"age": format_age(status.age_seconds), "reason": status.failure}
    if status.failure:
        level = Level.FAIL if is_overdue else Level.WARN
        return make_finding("backup", "failing", name, level, **values)
    if status.is_continuous:
        return make_finding("backup", "behind" if is_overdue else "current", name, None, **values)
    return make_finding("backup", "overdue" if is_overdue else "ok", name, None, **values)


def check_standby(observation: Observation) -> Iterator[Finding]:
    """Reports a standby once, by its leader if that responds, and a promoted member's ports."""
    members = sorted(observation.after.named_metrics(), key=lambda each: each[1].role != "leader")
    for name, metrics in members:
        status = metrics.standby
        if status is None:
            continue
        if status.state == "fenced":
            return  # `check_data` reports the alarm.
        if status.state != "promoted":
            outcome = _STANDBY_OUTCOMES.get(status.state, "failing" if status.problem else "ok")
            revisions = pluralize(status.lag_revisions, "revision", "revisions")
            yield make_finding("standby", outcome, revisions=revisions, **vars(status))
            return
        if status.has_old_source:
            yield make_finding("standby", "old_source", problem=status.problem)
            return
        if status.problem:
            yield make_finding("standby", "ports", name, problem=status.problem)


RULES: Final = (
    # Consensus
    check_health,
    check_quorum,
    check_leader,
    check_term,
    check_lag,
    check_peers,
    check_data,
    check_standby,
    # Membership
    check_member_lists,
    check_learners,
    check_urls,
    check_versions,
    check_settings,
    # Clients
    check_requests,
    check_shares,
    # Hosts
    check_clocks,
    check_disk,
    check_space,
    check_open_files,
    check_certificates,
    check_backups,
)


def run_checks(observation: Observation) -> list[Finding]:
    """Returns the findings of all rules, in the order in which they are shown."""
    return [finding for rule in RULES for finding in rule(observation)]
