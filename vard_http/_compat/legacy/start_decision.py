"""`rejoin.decision` of 0.8.0 and 0.9.0, in terms of `decide_start`."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from vard_http._features.rejoin.messages import describe_loss, explain
from vard_http._features.rejoin.report import NoReport, Report
from vard_http._features.rejoin.start import decide_start, outcomes, with_data
from vard_http._features.rejoin.start.facts import Data, Flags, LogFacts, NoData
from vard_http._member.replica import errors
from vard_http.raft.incarnation import IncarnationClaim

Reports = Mapping[str, Report | str]

IsMine = Callable[[Sequence[str]], bool]
"""Returns whether peer URLs are those of this member."""


class Bootstrap(NamedTuple):
    """Tells the member to form a new cluster."""


class Join(NamedTuple):
    """Tells the member to start with an empty log, under an ID that has never been used."""

    cluster_id: str
    member_id: str


class Replace(NamedTuple):
    """Tells the member to ask the leader for a successor of `member_id`."""

    member_id: str


class Wait(NamedTuple):
    reason: str


Decision = Bootstrap | Join | Replace | Wait


def received(reports: Reports) -> Iterator[Report]:
    return (report for report in reports.values() if isinstance(report, Report))


def decide(
    reports: Reports,
    is_mine: IsMine,
    new_cluster_id: str | None,
    *,
    trusts_minority: bool = False,
    add_command: str = "vardctl member add NAME PEER_URL",
) -> Decision:
    """Decides for a member without usable data.

    `new_cluster_id` is the cluster that it may found, or None if it knows that one exists.
    A member that adds itself has no `add_command`.
    """
    typed = {
        url: NoReport(reply) if isinstance(reply, str) else reply for url, reply in reports.items()
    }
    listed = (member.peer_urls for report in received(reports) for member in report.members)
    local = NoData(
        new_cluster_id=new_cluster_id,
        own_urls=set(filter(is_mine, listed)),
        is_dialed=False,
        trusts_minority=trusts_minority,
    )
    flags = Flags(auto_rejoin=True, auto_resize=not add_command)
    match outcome := decide_start(local, flags, typed):
        case outcomes.Join(cluster, member):
            return Join(cluster, member)
        case outcomes.Replace(member):
            return Replace(member)
        case outcomes.Reason():
            text = explain(outcome, local, flags, typed)
            return Wait(text.replace(errors.add_command("", ()), add_command))
        case _:
            return Bootstrap()


def find_loss(
    report: Report,
    me: str,
    last_index: int,
    is_mine: IsMine,
    *,
    is_new: bool = False,
    first_run: int = 0,
) -> str | None:
    """Returns the proof in a report of this cluster that the member's data is outdated, if any."""
    local = Data(
        cluster_id=report.cluster_id,
        member_id=me,
        claim=IncarnationClaim(first_run=first_run),
        members=(),
        log=LogFacts(last_entry=(0, last_index)),
        is_new=is_new,
    )
    own_urls = next(filter(is_mine, (member.peer_urls for member in report.members)), ())
    proof = with_data.find_loss(local, Flags(peer_urls=own_urls), report)
    if proof is None:
        return None
    return describe_loss(proof, local, report.acknowledged_by(me)).partition(": ")[2]
