"""The cluster at one moment, as far as its members answered.

How far a member's clock is from ours is known from the Date of its answers.
Date has whole seconds, yet it tells more: the second changes at one moment. An answer whose Date is
D, asked for at `sent` and here at `received`, was written when the member's clock was at D or after
it and before D + 1; so the offset lies between D - received and D + 1 - sent. Many answers, some
just before and some just after a change, narrow that down.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import NamedTuple

from vard_http.client import Health, Member
from vard_http.health.metrics import NO_LEADER, MemberMetrics


@dataclass(frozen=True, slots=True)
class ClockOffset:
    """The member's clock minus ours, in seconds, is between `low` and `high`."""

    low: float = -math.inf
    high: float = math.inf

    def narrowed(self, sent: float, received: float, date: float) -> "ClockOffset":
        """With what one more answer tells; all in seconds since 1970, `date` whole.

        If the answers contradict each other, as when a clock was set meanwhile, the new one counts.
        """
        low, high = date - received, date + 1 - sent
        if low > self.high or high < self.low:
            return ClockOffset(low, high)
        return ClockOffset(max(low, self.low), min(high, self.high))


class ClockSkew(NamedTuple):
    """Two members' clocks are `least` seconds apart for certain, by estimate so many ± `error`."""

    minimum: float
    estimate: float
    error: float
    first: str
    second: str


def largest_skew(offsets: Mapping[str, ClockOffset]) -> ClockSkew | None:
    """Of the two members that are furthest apart for certain, or else by estimate."""
    found = []
    for one, other in combinations(sorted(offsets), 2):
        low = offsets[one].low - offsets[other].high
        high = offsets[one].high - offsets[other].low
        least = max(0.0, low, -high)
        found.append(ClockSkew(least, abs(low + high) / 2, (high - low) / 2, one, other))
    return max(found, key=lambda skew: skew[:2], default=None)


@dataclass(frozen=True, slots=True)
class MemberList:
    """The members as one of them lists them, by name, and the id of its cluster."""

    cluster_id: str
    members: tuple[Member, ...]


@dataclass(frozen=True, slots=True)
class Sample:
    """What a member told at the URL `address`; `listing` is None if it lists no members.

    `time` is when, in seconds since 1970.
    """

    time: float
    address: str
    metrics: MemberMetrics
    member_list: MemberList | None = None


@dataclass(frozen=True, slots=True)
class PollFailure:
    """Why there is no sample of a member."""

    reason: str


PollResult = Sample | PollFailure


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """`answers` has one for the id of each of `members`; `cluster_id` is empty if nobody said.

    While no members are known, `endpoint_errors` has why nobody answers, by URL.
    """

    at: float
    cluster_id: str
    members: tuple[Member, ...]
    results: Mapping[str, PollResult]
    endpoint_errors: Mapping[str, str] = field(default_factory=dict)

    def samples(self) -> dict[str, Sample]:
        """Of the members that answered, by id, in their order."""
        return {id: answer for id, answer in self.results.items() if isinstance(answer, Sample)}

    def named_metrics(self) -> list[tuple[str, MemberMetrics]]:
        """The name and the figures of each member that answered."""
        return [(self.name(id), one.metrics) for id, one in self.samples().items()]

    def name(self, id: str) -> str:
        """What to call the member `id`: its name, or its id before it has one."""
        return next((one.name for one in self.members if one.id == id and one.name), id)

    @property
    def unreachable_message(self) -> str:
        """That nobody answers, and why; empty if members are known."""
        places = "; ".join(f"{url}: {reason}" for url, reason in self.endpoint_errors.items())
        return f"nobody answers at {places}" if places else ""

    @property
    def term(self) -> int | None:
        """The highest that a member told."""
        return max((one.metrics.term for one in self.samples().values()), default=None)

    @property
    def leader(self) -> str:
        """The id of the leader of the highest term; NOBODY if no member knows one.

        That is the member that says it leads, else the one that most others follow.
        """
        newest = [one for _, one in self.named_metrics() if one.term == self.term]
        for figures in newest:
            if figures.role == "leader":
                return figures.id
        named = Counter(figures.leader for figures in newest if figures.leader)
        return named.most_common(1)[0][0] if named else NO_LEADER

    def lag(self, member: MemberMetrics) -> int:
        """How many committed entries a member lacks; 0 if no leader answered.

        The leader's count is preferred to the member's own: then both numbers are of one moment.
        """
        leader = self.samples().get(self.leader)
        if leader is None or member.id == self.leader:
            return 0
        return max(0, leader.metrics.commit - leader.metrics.match.get(member.id, member.commit))


@dataclass(frozen=True, slots=True)
class Observation:
    """Two looks at the cluster, and what its members said beside.

    `health`, `listings` and `offsets` are by member id, without those that did not
    answer; `urls` are the answers at each advertised client URL and at each of `endpoints`.
    """

    endpoints: Sequence[str]
    before: ClusterSnapshot
    after: ClusterSnapshot
    health: Mapping[str, Health]
    member_lists: Mapping[str, MemberList]
    offsets: Mapping[str, ClockOffset]
    urls: Mapping[str, PollResult]
