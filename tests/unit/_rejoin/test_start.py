"""Tries `decide_start` on all combinations of directories, flags and peers.

The cases are built from what has really happened to each member, and the properties are stated in
those terms. The decision sees only the facts and the reports.
"""

from dataclasses import replace
from itertools import product

import msgspec
import pytest

from tests.harness.paths import DOCS
from tests.harness.tiers import first_in_smoke
from vard_http._rejoin.messages import exit_error, explain
from vard_http._rejoin.report import EntryDigest, ListedMember, NoReport, Report, Silence
from vard_http._rejoin.start import decide_start
from vard_http._rejoin.start.facts import (
    BackupsUnknown,
    Data,
    DataToForce,
    Flags,
    LogFacts,
    NewerBackup,
    NoData,
    NoNewerBackup,
)
from vard_http._rejoin.start.outcomes import (
    Bootstrap,
    Cause,
    Exit,
    Force,
    Join,
    JoinByFlags,
    Outdated,
    Proof,
    Replace,
    Resume,
    Wait,
)
from vard_http.raft.incarnation import Incarnation, IncarnationClaim

OURS = Incarnation(1, 0, "created", 4)
OTHER = Incarnation(2, 0, "created", 4)
FORCED = Incarnation(3, 0, "forced", 8)
FIRST_RUN = 7
BOTH = (False, True)

SILENT = {"down", "slow"}
LEADERS = {"leader"}
INTACT = {"follower", "lagging", "deposed", *LEADERS}
LOST = {"empty", "damaged"}
STATES = sorted({*SILENT, *INTACT, *LOST, "other history", "forced", "diverged"})

FLAGS = [
    Flags(
        name="a",
        peer_urls=("a",),
        initial_cluster={"a": ("a",)},
        auto_rejoin=rejoins,
        auto_resize=resizes,
    )
    for rejoins, resizes in [(False, False), (True, False), (True, True)]
]


def members(size, **changes):
    fields = {"first_run": FIRST_RUN} | changes
    return tuple(ListedMember(id, (id,), True, **fields) for id in "abcde"[:size])


def report_of(id, state, size):
    """The cluster has committed entry 10 in term 3, and this member, "a", has acknowledged it."""
    change = msgspec.structs.replace
    follower = Report(
        "1",
        False,
        members(size),
        member_id=id,
        last_entry=(3, 10),
        claim=IncarnationClaim(OURS),
        term=3,
        committed=(EntryDigest(10, 3, 0),),
        replaces_members=True,
    )
    leads = {"is_leader": True, "is_confirmed": True}
    leader = change(follower, members=members(size, acknowledged=10), **leads)
    lagging = change(follower, last_entry=(2, 6), term=2, committed=(EntryDigest(5, 2, 0),))
    return {
        "down": NoReport("", Silence.REFUSED),
        "slow": NoReport("", Silence.TIMED_OUT),
        "empty": Report("1", True),
        "damaged": Report("1", False),
        "follower": follower,
        "lagging": lagging,
        "deposed": change(lagging, is_leader=True),
        "leader": leader,
        "other history": change(leader, claim=IncarnationClaim(OTHER)),
        "forced": change(
            leader, claim=IncarnationClaim(FORCED), members=(), removed=frozenset("a")
        ),
        "diverged": change(leader, committed=(EntryDigest(5, 2, 1),)),
    }[state]


def clusters(states=STATES):
    """Yields the others' states and reports. A committed entry is on a majority."""
    for size in (1, 2, 3, 4):
        for others in product(states, repeat=size - 1):
            if 2 * count(others, {"lagging", "deposed"}) < size:
                named = zip("bcde", others, strict=False)
                yield others, {id: report_of(id, state, size) for id, state in named}


def count(others, states):
    return sum(state in states for state in others)


def may_have_quorum(others):
    return 2 * (len(others) - count(others, LOST)) > len(others) + 1


def stored(others, first_run=0):
    claim = IncarnationClaim(OURS, first_run=first_run)
    return {
        "cluster_id": "1",
        "member_id": "a",
        "claim": claim,
        "members": members(len(others) + 1),
    }


def data(others, last_entry, first_run=0, **more):
    entries = (EntryDigest(5, 2, 0), EntryDigest(10, 3, 0))
    digests = {each.index: each for each in entries if each.index <= last_entry[1]}
    return Data(
        **stored(others, first_run),
        log=LogFacts(last_entry=last_entry, committed=last_entry, digests=digests),
        **more,
    )


def advice(outcome, *facts):
    if isinstance(outcome, Exit):
        return str(exit_error(outcome, *facts))
    return explain(outcome, *facts) if isinstance(outcome, Wait) else ""


@pytest.mark.parametrize("flags", first_in_smoke(FLAGS))
def test_a_healthy_member_is_never_discarded_and_starts_beside_its_own_cluster(flags):
    for (others, reports), first_run, serves in product(clusters(), (0, FIRST_RUN), BOTH):
        local = data(others, (3, 10), first_run, has_started_raft=serves, is_serving=serves)
        outcome = decide_start(local, flags, reports)
        assert isinstance(outcome, Resume | Wait | Exit), others
        assert not isinstance(outcome, Wait) or (serves and "diverged" in others), others
        if set(others) <= SILENT | INTACT | LOST:
            assert outcome == Resume(), others
        if "forced" in others or ("diverged" in others and not serves):
            assert isinstance(outcome, Exit), others
        assert "member remove" not in advice(outcome, local, flags, reports) or "diverged" in others


@pytest.mark.parametrize("flags", first_in_smoke(FLAGS))
def test_an_old_copy_is_given_up_only_on_proof_and_if_it_has_no_write_of_its_own(flags):
    for (others, reports), is_restored in product(clusters(), BOTH):
        outcome = decide_start(data(others, (2, 6), is_restored=is_restored), flags, reports)
        if count(others, LEADERS):
            assert not isinstance(outcome, Resume), others
        if isinstance(outcome, Outdated):
            assert count(others, LEADERS), others
            assert not is_restored
            assert not count(others, {"forced", "diverged"}), others
            assert bool(outcome.survivor) != may_have_quorum(others), others


@pytest.mark.parametrize("flags", first_in_smoke(FLAGS))
@pytest.mark.parametrize("backups", [NoNewerBackup(), NewerBackup("", ()), BackupsUnknown("")])
def test_a_member_without_data_gives_up_no_last_copy_and_names_a_possible_remedy(flags, backups):
    directories = [("1", None), (None, None), (None, OURS)]
    states = [state for state in STATES if state != "diverged"]
    for (others, reports), (new_id, incarnation) in product(clusters(states), directories):
        if count(others, {*LEADERS, "other history", "forced"}) > 1:
            continue  # The first confirmed report ends a survey.
        for is_dialed, has_waited in product((None, *BOTH), BOTH):
            local = NoData(
                new_cluster_id=new_id,
                founder_id="a",
                own_urls=[("a",)],
                incarnation=incarnation,
                backups=backups,
                is_dialed=is_dialed,
                trusts_minority=has_waited,
            )
            outcome = decide_start(local, flags, reports)
            is_unused = set(others) <= {"empty"} and backups == NoNewerBackup()
            may_found = bool(new_id and is_unused and is_dialed is False)
            assert isinstance(outcome, Bootstrap) == may_found, others
            assert not isinstance(outcome, Join), "it has taken part under this ID"
            if isinstance(outcome, Replace) and incarnation:
                assert count(others, LEADERS), others
            assert not (isinstance(outcome, JoinByFlags) and new_id), others
            text = advice(outcome, local, flags, reports)
            if outcome == Exit(Cause.ALREADY_BOOTSTRAPPED, getattr(outcome, "peers", ())):
                continue  # Its text has the remedies with and without a quorum.
            if "vardctl member" in text:
                assert count(others, {*LEADERS, "forced"}), others
            if "--force-new-cluster" in text:
                assert not may_have_quorum(others), others
                assert reports[outcome.peers[0]].has_directory, others


@pytest.mark.parametrize("flags", FLAGS)
def test_nobody_founds_a_cluster_beside_a_peer_with_data_or_after_a_restore_has_begun(flags):
    """A restored or grown cluster has other IDs than the flags give."""
    unstarted = tuple(ListedMember(id, (id,), False) for id in "abc")
    without_data = {"founder": Report("1", True), "joiner": Report("1", False, is_joiner=True)}
    peers = without_data | {
        "silent": NoReport(""),
        "damaged": Report("1", False),
        "just restored": Report("2", False, unstarted, member_id="b"),
        "restored": Report("2", False, members(3), member_id="b"),
        "shrunk": Report("1", False, members(3)[1:], frozenset("a"), member_id="b"),
        "forced": Report("1", False, members(3)[1:2], member_id="b"),
        "unrelated": Report("2", False, members(3)[1:], member_id="b"),
    }
    for others, is_dialed, has_begun in product(product(peers, repeat=2), (None, *BOTH), BOTH):
        local = NoData(
            new_cluster_id="1",
            founder_id="a",
            own_urls=[("a",)],
            is_dialed=is_dialed,
            has_unfinished_restore=has_begun,
        )
        reports = {id: peers[state] for id, state in zip("bc", others, strict=True)}
        outcome = decide_start(local, flags, reports)
        may_found = set(others) <= without_data.keys() and is_dialed is False and not has_begun
        assert isinstance(outcome, Bootstrap) == may_found, others
        assert isinstance(outcome, Bootstrap | Wait | Exit | Join), others
        assert may_found or isinstance(outcome, Join) or advice(outcome, local, flags, reports)


@pytest.mark.parametrize("other", ["leader", "follower"])
def test_a_disk_from_before_the_cluster_grew_does_not_stop_the_majority(other):
    alone = msgspec.structs.replace(report_of("b", "diverged", 3), members=members(2)[1:])
    reports = {"b": alone, "c": report_of("c", other, 3)}
    assert decide_start(data(reports, (3, 10)), FLAGS[0], reports) == Resume()


@pytest.mark.parametrize("flags", FLAGS)
def test_a_former_leader_that_has_diverged_does_not_outdate_the_majority(flags):
    """It knows what this member had acknowledged before most disks were set back."""
    changes = {"is_leader": False, "is_confirmed": False, "members": members(3, acknowledged=20)}
    former = msgspec.structs.replace(report_of("b", "diverged", 3), **changes)
    reports = {"b": former, "c": report_of("c", "leader", 3)}
    assert decide_start(data(reports, (3, 10), is_serving=True), flags, reports) == Resume()


def test_a_member_that_serves_yields_only_if_diverged_peers_leave_it_no_quorum():
    for others, reports in clusters(sorted({*SILENT, "follower", "leader", "diverged"})):
        outcome = decide_start(data(others, (3, 10), is_serving=True), FLAGS[0], reports)
        assert isinstance(outcome, Exit) == (2 * count(others, {"diverged"}) > len(others)), others


def test_only_a_lone_founder_yields_and_only_to_two_callers_of_one_other_incarnation():
    for size, ours in product((1, 3), (OURS, FORCED)):
        for callers in product((OURS, OTHER, FORCED, None), repeat=2):
            local = replace(
                data((), (3, 10)),
                members=members(size),
                claim=IncarnationClaim(ours),
                callers=[*filter(None, callers)],
            )
            yields = size == 1 and ours is OURS and callers in ((OTHER, OTHER), (FORCED, FORCED))
            assert isinstance(decide_start(local, FLAGS[0], {}), Exit) == yields


def test_forcing_happens_once_and_only_without_a_quorum():
    for (others, reports), was_flag_set in product(clusters(sorted(SILENT | INTACT | LOST)), BOTH):
        local = DataToForce(**stored(others), was_flag_set=was_flag_set, has_waited=True)
        has_quorum = 2 * count(others, INTACT) > len(others) + 1
        works = has_quorum or count(others, {*LEADERS, "deposed"})
        for at_own_url in (None, NoReport("refused", Silence.OTHER), report_of("a", "slow", 1)):
            outcome = decide_start(replace(local, at_own_url=at_own_url), FLAGS[0], reports)
            assert isinstance(outcome, Resume if was_flag_set or works else Force), others
        copy = replace(local, at_own_url=report_of("a", "follower", 3))
        assert decide_start(copy, FLAGS[0], reports) == Force()


def test_a_member_that_cannot_store_prevents_forcing_only_if_that_would_lose_writes():
    for others, reports in clusters(["down", "follower", "leader"]):
        for stalled in product(BOTH, repeat=len(others)):
            storing = [
                state
                for state, is_stalled in zip(others, stalled, strict=True)
                if state != "down" and not is_stalled
            ]
            has_quorum = 2 * len(storing) > len(others) + 1
            seen = dict(reports)
            for id, is_stalled in zip(reports, stalled, strict=True):
                if isinstance(report := reports[id], Report):
                    blocked = report.is_leader and not has_quorum
                    seen[id] = msgspec.structs.replace(
                        report, cannot_store=is_stalled, cannot_commit=blocked
                    )
            local = DataToForce(**stored(others), was_flag_set=False, has_waited=True)
            responds = 2 * count(others, INTACT) > len(others) + 1 or "leader" in others
            for stale_end in ((3, 9), (2, 50)):
                outcome = decide_start(replace(local, last_entry=stale_end), FLAGS[0], seen)
                assert isinstance(outcome, Resume if responds else Force), (others, stalled)
            outcome = decide_start(replace(local, last_entry=(3, 10)), FLAGS[0], seen)
            others_respond = 2 * count(others, INTACT) > len(others) + 1
            works = others_respond and 2 * (len(storing) + 1) > len(others) + 1
            assert isinstance(outcome, Resume if works else Force), (others, stalled)
            if not works and len(storing) < count(others, INTACT):
                outcome = decide_start(replace(local, has_waited=False), FLAGS[0], seen)
                assert outcome == Wait(Cause.UNDECIDED)


@pytest.mark.parametrize("size", [3, 5])
def test_forcing_past_failed_disks_loses_no_entry_that_a_quorum_may_have_stored(size):
    """The members report an old commit index, as they do after a restart."""
    others = ("follower",) * (size - 1)
    local = DataToForce(**stored(others), was_flag_set=False, has_waited=True)
    local = replace(local, last_entry=(3, 9))
    for indexes in product((None, 9, 10), repeat=len(others)):
        reports = {
            id: msgspec.structs.replace(
                report_of(id, "follower", size),
                committed=(EntryDigest(5, 2, 0),),
                cannot_store=True,
                stored_entry=(3, index),
            )
            if index
            else report_of(id, "down", size)
            for id, index in zip("bcde", indexes, strict=False)
        }
        responds = 2 * sum(index is not None for index in indexes) > size
        may_be_committed = 2 * sum(index != 9 for index in indexes) > size
        expected = Resume if responds and may_be_committed else Force
        assert isinstance(decide_start(local, FLAGS[0], reports), expected), indexes


def test_the_manual_has_a_row_for_each_cause():
    page = (DOCS / "internals/start.md").read_text()
    assert [each for each in (*Cause, *Proof) if f"`{each.name}`" not in page] == []


@pytest.mark.parametrize(
    ("changes", "is_another_member"),
    [
        ({"name": "b", "peer_urls": ("b",)}, True),
        ({"name": "b", "peer_urls": ("new",)}, True),
        ({"name": "new", "peer_urls": ("b",)}, True),
        ({"name": "a", "peer_urls": ("b",)}, False),
        ({"name": "b", "peer_urls": ("a",)}, False),
        ({"name": "new", "peer_urls": ("new",)}, False),
        ({"name": "default", "peer_urls": ("b",), "has_default_peer_urls": True}, False),
    ],
)
def test_a_member_may_move_or_be_renamed_but_not_take_anothers_place(changes, is_another_member):
    listed = [ListedMember(id, (id,), True, name=id) for id in "abc"]
    local = Data(
        cluster_id="1",
        member_id="a",
        claim=IncarnationClaim(OURS),
        members=listed,
        log=LogFacts(last_entry=(3, 10)),
    )
    for flags in FLAGS:
        outcome = decide_start(local, replace(flags, **changes), {})
        assert isinstance(outcome, Exit if is_another_member else Resume)
