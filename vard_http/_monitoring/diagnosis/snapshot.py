"""The results of polling a cluster, which the health rules evaluate."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from vard_http._monitoring.diagnosis.clock import ClockOffset
from vard_http._monitoring.diagnosis.metrics import (
    APIS,
    NO_LEADER,
    ApiMetrics,
    MemberMetrics,
    SnapshotTransfer,
)
from vard_http.client import Health, Member

NOT_SERVING: Final = "runs, but does not serve clients"
"""Begins the reason of a PollFailure if the server has answered a probe."""


@dataclass(frozen=True, slots=True)
class MemberList:
    """Holds the cluster ID and the members, sorted by name, as one member reports them."""

    cluster_id: str
    members: tuple[Member, ...]


@dataclass(frozen=True, slots=True)
class Sample:
    """Holds what the member at the URL `address` reported at the Unix time `time`.

    `member_list` is None if the member did not return one.
    """

    time: float
    address: str
    metrics: MemberMetrics
    member_list: MemberList | None = None


@dataclass(frozen=True, slots=True)
class PollFailure:
    """Records why a member could not be sampled."""

    reason: str


PollResult = Sample | PollFailure


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """Holds one poll of all members, which started at the monotonic time `at`.

    `results` has an entry for the ID of every member. `cluster_id` is empty if no member reported
    it. While no members are known, `endpoint_errors` maps each URL to the reason why it failed.
    """

    at: float
    cluster_id: str
    members: tuple[Member, ...]
    results: Mapping[str, PollResult]
    endpoint_errors: Mapping[str, str] = field(default_factory=dict)

    def samples(self) -> dict[str, Sample]:
        """Returns the samples of the responding members by ID, in the order of `members`."""
        return {id: result for id, result in self.results.items() if isinstance(result, Sample)}

    def named_metrics(self) -> list[tuple[str, MemberMetrics]]:
        """Returns the name and the metrics of each responding member."""
        return [(self.name(id), sample.metrics) for id, sample in self.samples().items()]

    def name(self, id: str) -> str:
        """Returns a member's name, or its ID if it has no name yet."""
        return next((member.name for member in self.members if member.id == id and member.name), id)

    @property
    def unreachable_message(self) -> str:
        """Returns why no endpoint responds, or an empty string if the members are known."""
        errors = "; ".join(f"{url}: {reason}" for url, reason in self.endpoint_errors.items())
        return f"no member responds at {errors}" if errors else ""

    @property
    def term(self) -> int | None:
        """Returns the highest term that any member reported."""
        return max((sample.metrics.term for sample in self.samples().values()), default=None)

    @property
    def leader(self) -> str:
        """Returns the ID of the leader in the highest term, or NO_LEADER.

        That is the member that reports being the leader, or else the one that most others follow.
        """
        current = [metrics for _, metrics in self.named_metrics() if metrics.term == self.term]
        for metrics in current:
            if metrics.role == "leader":
                return metrics.id
        followed = Counter(metrics.leader for metrics in current if metrics.leader)
        return followed.most_common(1)[0][0] if followed else NO_LEADER

    def apis(self) -> dict[str, ApiMetrics]:
        """Returns each API's metrics for the whole cluster, as far as its members report them.

        Requests and watchers add up. The latency, the size and the quota are the worst of any
        member.
        """
        totals = {}
        for api in APIS:
            parts = [
                metrics.apis[api] for _, metrics in self.named_metrics() if api in metrics.apis
            ]
            if parts:
                totals[api] = ApiMetrics(
                    sum(part.requests_per_second for part in parts),
                    max(filter(None, (part.p99_seconds for part in parts)), default=None),
                    max(part.data_bytes for part in parts),
                    min(filter(None, (part.quota_bytes for part in parts)), default=None),
                    sum(part.watchers for part in parts),
                )
        return totals

    def transfer_to(self, id: str) -> SnapshotTransfer | None:
        """Returns the progress of the snapshot that the leader is sending to a member."""
        leader = self.samples().get(self.leader)
        return None if leader is None else leader.metrics.transfers.get(id)

    def lag(self, member: MemberMetrics) -> int:
        """Returns how many committed entries a member lacks, or 0 if the leader did not respond.

        The leader's match index is from the same moment as its commit index. But a new leader has
        none for a member that it has not reached, which still has all that it knows as committed.
        """
        leader = self.samples().get(self.leader)
        if leader is None or member.id == self.leader:
            return 0
        stored = max(leader.metrics.match.get(member.id, 0), member.commit)
        return max(0, leader.metrics.commit - stored)


@dataclass(frozen=True, slots=True)
class Observation:
    """Holds everything that the health rules evaluate: two polls and some further results.

    `health`, `member_lists` and `offsets` are keyed by the IDs of the responding members. `urls`
    has the result for each advertised client URL and each of `endpoints`.
    """

    endpoints: Sequence[str]
    before: ClusterSnapshot
    after: ClusterSnapshot
    health: Mapping[str, Health]
    member_lists: Mapping[str, MemberList]
    offsets: Mapping[str, ClockOffset]
    urls: Mapping[str, PollResult]
