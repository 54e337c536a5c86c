"""Tests of ServerMachine's command routing, mixed versions and snapshots."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.in_process.list_applier import KIND, Lists
from tests.harness.in_process.v3_rows import MemoryRows
from vard_http import __version__
from vard_http._protobuf.messages import PutRequest
from vard_http._statemachine import (
    MORE_DUE,
    ApplierCommand,
    ChangeContext,
    ServerMachine,
    UnknownCommand,
    UnsupportedByCluster,
    encode_change_context,
)
from vard_http._statemachine import machine as machine_module
from vard_http._statemachine.machine import Command
from vard_http._statemachine.mvcc.errors import TIMED_OUT
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3 as V3_KIND
from vard_http._statemachine.mvcc.log.commands import encode_command
from vard_http._statemachine.v2 import Event, Set, StoreError, Sync, apply, encode
from vard_http.raft import Change

NOW = 1_700_000_000 * 10**9
APPEND = ApplierCommand(KIND, b"a")


def old() -> ServerMachine:
    return ServerMachine()


@pytest.fixture
def new() -> ServerMachine:
    """Returns a machine of a future version, which has the `Lists` applier."""
    return ServerMachine((Lists(),))


def join(machine: ServerMachine, member: int, like: ServerMachine) -> None:
    """Adds `member`, which publishes the command kinds that the machine `like` supports."""
    machine.reconfigure(
        1, Change("learn", member, encode_change_context(ChangeContext((f"http://{member}",))))
    )
    machine.apply(2, like.publish_command(NOW, member, f"n{member}", ("http://c",)))


_TIMES = st.sampled_from([5, NOW, NOW + 1, NOW + 2])
_SETS = st.builds(
    Set,
    now=st.just(NOW),
    path=st.sampled_from([b"/1/a", b"/1/a/b", b"/1/c/d"]),
    value=st.binary(max_size=2),
    expires=st.none() | _TIMES,
)


@given(st.lists(_SETS | st.builds(Sync, _TIMES), max_size=12))
def test_the_fast_path_for_a_set_changes_no_outcome(commands) -> None:
    fast, plain = old(), old().store
    for index, command in enumerate(commands, 1):
        try:
            expected = apply(plain, command)
        except StoreError as error:
            expected = error
        outcome = fast.apply(index, command)
        assert outcome is expected is None or outcome.to_json() == expected.to_json()
        assert fast.store.root == plain.root
        assert (fast.store.size, fast.store.ttl_count) == (plain.size, plain.ttl_count)
        assert fast.store.stats == plain.stats


def test_a_v2_command_keeps_its_original_encoding() -> None:
    command = Set(NOW, b"/1/k", b"v")
    assert old().encode(command) == encode(command)
    assert old().decode(encode(command)) == command


@pytest.mark.parametrize(
    ("command", "outcome"), [(Set(NOW, b"/1/k", b"v"), Event), (Set(NOW, b"/", b""), StoreError)]
)
def test_a_store_error_is_returned_as_the_outcome(command: Command, outcome: type) -> None:
    assert isinstance(old().apply(1, command), outcome)


def test_members_and_version_are_known_once_they_are_applied() -> None:
    machine = old()
    join(machine, 7, old())
    assert machine.cluster.members[7].name == "n7"
    (version,) = machine.due_commands(NOW, leader_seconds=0.0)
    machine.apply(3, version)
    assert machine.cluster.version == "3.4.0"
    assert not list(machine.due_commands(NOW, leader_seconds=0.0))
    assert machine.store.index == 3


def test_the_version_waits_a_limited_time_for_unstarted_members() -> None:
    machine = old()
    machine.reconfigure(1, Change("learn", 7, encode_change_context(ChangeContext(("http://7",)))))
    assert not list(machine.due_commands(NOW, leader_seconds=4.0))
    assert len(list(machine.due_commands(NOW, leader_seconds=6.0))) == 1


@pytest.mark.parametrize(
    ("leader_seconds", "is_due"), [(2.0, False), (2.5, False), (8.9, False), (9.0, True), (0, True)]
)
def test_the_version_is_due_again_only_after_a_timeout_or_an_election(leader_seconds, is_due):
    machine = old()
    join(machine, 7, old())
    assert list(machine.due_commands(NOW, leader_seconds=2.0))
    assert bool(list(machine.due_commands(NOW, leader_seconds))) == is_due


def test_a_new_kind_is_proposed_only_when_every_member_knows_it(new: ServerMachine) -> None:
    join(new, 1, like=new)
    join(new, 2, like=old())
    with pytest.raises(UnsupportedByCluster, match="member n2 does not know 'lists"):
        new.encode(APPEND)
    join(new, 2, like=new)
    data = new.encode(APPEND)
    assert new.decode(data) == APPEND
    new.check(data)
    join(new, 2, like=old())
    with pytest.raises(UnsupportedByCluster):
        new.check(data)


def test_an_unstarted_member_does_not_block_a_new_kind(new: ServerMachine) -> None:
    join(new, 1, like=new)
    new.reconfigure(2, Change("add", 7, encode_change_context(ChangeContext(("http://7",)))))
    new.check(new.encode(APPEND))


def test_an_applier_validates_forwarded_commands(new: ServerMachine) -> None:
    with pytest.raises(ValueError, match="not for lists"):
        new.check(new.encode(ApplierCommand(KIND, b"!")))


def test_a_kind_names_an_existing_version() -> None:
    """Otherwise an older member would recommend installing a version that does not exist."""
    _, _, version = V3_KIND.rpartition(" ")
    assert [int(n) for n in version.split(".")] <= [int(n) for n in __version__.split(".")]


def test_the_error_for_an_unknown_kind_names_the_required_version(new: ServerMachine) -> None:
    with pytest.raises(UnknownCommand, match=r"uses 'lists'.*install vard_http 9\.1\.0 or later"):
        old().decode(new.encode(APPEND))


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\xc1\x00", b"\xc1\x09short", b"\xc1\x01\xff"])
def test_malformed_commands_are_rejected(data: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - any subclass will do
        old().check(data)


def test_an_applier_applies_its_commands_and_restores_its_snapshot(new: ServerMachine) -> None:
    assert new.apply(1, APPEND) == 1
    assert new.apply(2, ApplierCommand(KIND, b"b")) == 2
    new.apply(3, Set(NOW, b"/1/k", b"v"))
    chunks = list(new.freeze())
    digest = new.digest()
    (lists,) = new.appliers
    assert isinstance(lists, Lists)
    assert new.apply(4, APPEND) == 3
    assert new.digest() != digest
    new.restore(chunks)
    assert lists.items == [b"a", b"b"]
    assert new.digest() == digest


def test_an_applier_missing_from_a_snapshot_is_reset(new: ServerMachine) -> None:
    new.apply(1, APPEND)
    new.restore(old().freeze())
    assert new.digest() == old().digest()


def test_an_older_member_restores_only_snapshots_without_new_appliers(
    new: ServerMachine,
) -> None:
    new.apply(1, Set(NOW, b"/1/k", b"v"))
    reader = old()
    reader.restore(new.freeze())
    assert reader.digest() == new.digest()
    new.apply(2, APPEND)
    with pytest.raises(UnknownCommand, match=r"9\.1\.0"):
        reader.restore(new.freeze())


def test_a_snapshot_omits_persistent_state() -> None:
    rows = MemoryRows()
    machine = ServerMachine((V3Applier(rows),))
    other = ServerMachine((V3Applier(MemoryRows()),))
    machine.apply(1, Set(NOW, b"/1/k", b"v"))
    put = ApplierCommand(V3_KIND, encode_command(PutRequest(key=b"a", value=b"b"), NOW, ""))
    machine.apply(2, put)
    own = list(machine.freeze())
    persistent = list(machine.freeze_persistent())
    assert not any(map(machine.is_persistent_chunk, own))
    assert all(map(machine.is_persistent_chunk, persistent))
    restarted = ServerMachine((V3Applier(rows),))
    restarted.restore(own)
    assert restarted.digest() == machine.digest()
    other.restore([*own, *persistent])
    assert other.digest() == machine.digest()
    assert other.apply(2, put).status == TIMED_OUT, "it covers the entry, but not its outcome"
    assert other.digest() == machine.digest()


def test_a_damaged_applier_chunk_is_rejected(new: ServerMachine) -> None:
    new.apply(1, APPEND)
    *image, applier_chunk = new.freeze()
    with pytest.raises(ValueError, match="damaged"):
        new.restore([*image, applier_chunk[:-1] + b"?"])


def test_expiring_in_slices_gives_the_same_result_as_in_one_step(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(machine_module, "MAX_EXPIRED_NODES_PER_SYNC", 10)
    unsliced = old()
    sliced = old()
    for machine in (unsliced, sliced):
        for number in range(95):
            expires = NOW + (number * 7 % 50) * 1000
            machine.apply(1, Set(NOW, b"/1/%d" % number, b"v", expires=expires))
    later = NOW + 40_000
    unsliced.apply(2, Sync(later))
    outcome: object = MORE_DUE
    remaining = []
    while outcome is MORE_DUE:
        command = next(sliced.due_commands(later, leader_seconds=99.0))
        outcome = sliced.apply(2, command)
        remaining.append(len(sliced.store.peek(b"/1").children))  # type: ignore[union-attr]
    assert outcome is None
    assert all(0 <= before - after <= 11 for before, after in pairwise([95, *remaining]))
    assert sliced.digest() == unsliced.digest()
    events = [
        [(event.action, event.path, event.index) for event in machine.store.history.since(0)]
        for machine in (unsliced, sliced)
    ]
    assert events[0] == events[1]
