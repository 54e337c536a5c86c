"""Lists the model checker's scopes, with the bounds that the tests use."""

from tests.simulated.verification.model.scope import Scope
from tests.simulated.verification.model.script import Script
from tests.simulated.verification.model.world import Budget
from vard_http.raft import Change, Configuration

FOUR = Configuration((1, 2, 3, 4))


def elect_first(script: Script) -> None:
    """Makes server 1 the leader of term 1, with its first entry committed everywhere."""
    script.elect(1)
    script.settle()
    script.heartbeat(1)
    script.settle()


def leave_third_behind(script: Script) -> None:
    """Elects server 1, then commits one more entry that server 3 does not receive."""
    elect_first(script)
    script.propose(1, b"old")
    script.settle(1, 2)
    script.lose()


def compacted(script: Script) -> None:
    """Leaves server 3 behind, then compacts the missing entry on server 1."""
    leave_third_behind(script)
    script.snapshot(1)


def two_leaders(script: Script) -> None:
    """Sets up the membership bug of 2015, up to the second leader's change.

    Server 1 leads four servers and adds a fifth, but its messages are lost. Then servers 3 and 4
    elect server 2 in term 2.
    """
    elect_first(script)
    script.change(1, Change("add", 5))
    script.lose()
    script.elect(2, 2, 3, 4)


def between(*pairs: tuple[int, int]) -> frozenset[tuple[int, int]]:
    """Returns both directions of each link."""
    return frozenset(way for a, b in pairs for way in ((a, b), (b, a)))


SCOPES = {
    scope.name: scope
    for scope in (
        Scope(
            "election",
            "three servers with empty logs campaign, crash and vote again",
            Budget(timeouts=2, crashes=1),
            wider=Budget(timeouts=3, crashes=1),
        ),
        Scope(
            "pre-vote",
            "three servers with empty logs campaign with pre-vote",
            Budget(timeouts=2),
            wider=Budget(timeouts=2, duplicates=1, crashes=1),
            wider_terms=1,
            terms=1,
            pre_vote=True,
        ),
        Scope(
            "replication",
            "entries and a change of leader, messages overtaking one another",
            Budget(timeouts=1, entries=1, duplicates=1),
            wider=Budget(timeouts=2, entries=1),
            wider_terms=3,
            prologue=elect_first,
        ),
        Scope(
            "forwarding",
            "followers forward proposals and learn of the commit immediately",
            Budget(timeouts=1, entries=1),
            wider=Budget(timeouts=1, entries=1, duplicates=1),
            forward=True,
            notice=True,
            prologue=elect_first,
        ),
        Scope(
            "held-back",
            "an entry goes to one follower, and to the other one later",
            Budget(entries=1, heartbeats=1, duplicates=1),
            wider=Budget(timeouts=1, entries=1, heartbeats=1),
            holds_back=True,
            prologue=elect_first,
        ),
        Scope(
            "crash",
            "an entry, and a crash at any moment",
            Budget(timeouts=1, entries=1, crashes=1),
            wider=Budget(timeouts=1, entries=1, duplicates=1, crashes=1),
            prologue=elect_first,
        ),
        Scope(
            "snapshot",
            "a follower that is behind gets a snapshot, in two pieces, and leaders change",
            Budget(timeouts=1, heartbeats=1),
            wider=Budget(timeouts=1, heartbeats=1, duplicates=1),
            chunks=2,
            prologue=compacted,
        ),
        Scope(
            "learner",
            "two voters make a learner the third",
            Budget(entries=1, changes=1, duplicates=1),
            wider=Budget(timeouts=1, changes=1, heartbeats=1),
            members=Configuration((1, 2), (3,)),
            changes=(Change("add", 3),),
            groups=(),
            prologue=elect_first,
        ),
        Scope(
            "removal",
            "a leader removes a follower or itself",
            Budget(timeouts=1, changes=1, duplicates=1),
            wider=Budget(timeouts=1, changes=1, heartbeats=1, duplicates=1),
            changes=(Change("remove", 1), Change("remove", 3)),
            groups=(),
            prologue=elect_first,
        ),
        Scope(
            "two-changes",
            "two leaders of different terms each make a change (the bug of 2015)",
            Budget(timeouts=2, silences=1, changes=1),
            wider=Budget(timeouts=2, silences=1, changes=1, duplicates=1, crashes=1),
            wider_terms=3,
            members=FOUR,
            joiners=(5,),
            terms=3,
            changes=(Change("remove", 1),),
            cut=between((1, 2), (1, 3), (2, 4)),
            groups=(),
            prologue=two_leaders,
        ),
        Scope(
            "reads",
            "a linearizable read while leaders change",
            Budget(timeouts=1, reads=1),
            wider=Budget(timeouts=1, reads=1, entries=1),
            prologue=elect_first,
        ),
        Scope(
            "transfer",
            "leadership is transferred while an entry is in flight",
            Budget(transfers=1, entries=1),
            wider=Budget(transfers=1, entries=1, duplicates=1),
            prologue=elect_first,
        ),
        Scope(
            "slow-write",
            "an entry is committed and applied while a write is in progress, which a crash loses",
            Budget(entries=1, heartbeats=1, crashes=1, slow_writes=1),
            wider=Budget(timeouts=1, entries=1, crashes=1, slow_writes=1),
            prologue=elect_first,
        ),
        Scope(
            "replaced-write",
            "a new leader replaces entries whose write is in progress",
            Budget(timeouts=1, entries=1, slow_writes=1),
            wider=Budget(timeouts=2, entries=1, slow_writes=1),
            wider_terms=3,
            prologue=elect_first,
        ),
        Scope(
            "slow-vote",
            "servers are stepped while they write a term or a vote",
            Budget(timeouts=1, crashes=1, duplicates=1, slow_writes=2),
            wider=Budget(timeouts=2, crashes=1, slow_writes=1),
        ),
        Scope(
            "slow-snapshot",
            "a follower is stepped while it writes a chunk or installs the snapshot",
            Budget(entries=1, heartbeats=1, slow_writes=1),
            wider=Budget(timeouts=1, heartbeats=1, slow_writes=1),
            chunks=2,
            prologue=compacted,
        ),
        Scope(
            "slow-read",
            "a server whose term is not durable yet confirms a read",
            Budget(timeouts=1, reads=1, slow_writes=1),
            wider=Budget(timeouts=1, reads=1, crashes=1, slow_writes=1),
            prologue=elect_first,
        ),
        Scope(
            "batching",
            "one Ready cycle handles several messages before it writes anything",
            Budget(timeouts=2, holds=1),
            wider=Budget(timeouts=2, holds=2, crashes=1),
        ),
    )
}
