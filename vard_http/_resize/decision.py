"""Decides how a cluster may shrink, without I/O."""

from collections.abc import Collection, Iterable, Set
from typing import NamedTuple

from vard_http._resize.messages import NoReply, Replies, from_leader
from vard_http._statemachine import MemberRecord


class RemoveMember(NamedTuple):
    member_id: int


class TransferLeadership(NamedTuple):
    member_id: int


class Refuse(NamedTuple):
    reason: str


def members_at(members: Collection[MemberRecord], urls: Set[str]) -> list[MemberRecord]:
    return [member for member in members if not urls.isdisjoint(member.peer_urls)]


def next_step(
    members: Collection[MemberRecord],
    leaving_urls: Set[str],
    leader: int,
    healthy: Set[int],
    kept_urls: Set[str] | None = None,
) -> RemoveMember | TransferLeadership | Refuse | None:
    """Returns what the leader does next, or None if no member has one of `leaving_urls`.

    `healthy` members have just stored a new entry. A voter leaves only if all that stay are
    healthy, because a rolling restart may follow at once.
    """
    leaving = members_at(members, leaving_urls)
    staying = [member for member in members if member not in leaving]
    if not leaving:
        return None
    if not staying:
        return Refuse("no member would be left")
    if kept_urls and (reason := _left_over((member.peer_urls for member in staying), kept_urls)):
        return Refuse(reason)
    for member in leaving:
        if member.learner:
            return RemoveMember(member.id)
    for member in staying:
        if member.learner or member.id not in healthy:
            state = "is still a learner" if member.learner else "is down or behind"
            return Refuse(f"{member.name or member.peer_urls[0]} has to stay, but {state}")
    if any(member.id == leader for member in leaving):
        return TransferLeadership(staying[0].id)
    # Removing a healthy voter before one that is down could leave no quorum.
    return RemoveMember(min(leaving, key=lambda member: member.id in healthy).id)


def objection(replies: Replies, leaving_urls: Set[str]) -> str | None:
    """Returns why the processes at `leaving_urls` must not be stopped yet, if there is a reason.

    The lack of a leader is none by itself, or an upgrade could not repair a cluster that is down.
    """
    for url, reply in replies.items():
        listed = () if isinstance(reply, NoReply) else reply.own_urls
        if url in leaving_urls and listed and leaving_urls.isdisjoint(listed):
            return f"the member at {url} is listed as {listed[0]}; give that URL to remove it"
    if leader := from_leader(replies):
        return None if leader.is_done else leader.refusal or "members are still being removed"
    for url, reply in replies.items():
        if isinstance(reply, NoReply):
            if url in leaving_urls and not reply.is_absent:
                return f"no leader has responded, and {url} may be a member ({reply.cause})"
        elif not reply.is_done:
            return f"no leader has responded, and {url} still lists a member that has to leave"
    return None


def unconfirmed(replies: Replies, kept_urls: Set[str]) -> str | None:
    """Returns a reason unless a leader lists only members at `kept_urls`.

    A mistyped URL looks like that of a removed member. Only the member that is left over shows it.
    """
    leader = from_leader(replies)
    if leader is None:
        causes = (f"{url}: {got.cause}" for url, got in replies.items() if isinstance(got, NoReply))
        return "; ".join(("no leader has responded", *causes))
    return _left_over(leader.members, kept_urls)


def _left_over(members: Iterable[tuple[str, ...]], kept_urls: Set[str]) -> str | None:
    for urls in members:
        if kept_urls.isdisjoint(urls):
            return f"the member at {','.join(urls)} is in neither --keep nor --remove"
    return None
