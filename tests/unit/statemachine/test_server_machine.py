"""Parts side by side: whom a command is for, who may propose it, and what a snapshot holds."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.unit.statemachine.list_applier import KIND, Lists
from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http import __version__
from vard_http.raft import Change
from vard_http.statemachine import (
    MORE_DUE,
    ApplierCommand,
    ChangeContext,
    ServerMachine,
    UnknownCommand,
    UnsupportedByCluster,
    encode_change_context,
)
from vard_http.statemachine import machine as machine_module
from vard_http.statemachine.machine import Command
from vard_http.v2.store import Event, Set, StoreError, Sync, encode
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_V3 as V3_KIND
from vard_http.v3.mvcc.commands import encode_command
from vard_http.v3.mvcc.errors import TIMED_OUT
from vard_http.v3.pb.messages import PutRequest

NOW = 1_700_000_000 * 10**9
APPEND = ApplierCommand(KIND, b"a")


def old() -> ServerMachine:
    return ServerMachine()


@pytest.fixture
def new() -> ServerMachine:
    """A machine of a version that has lists."""
    return ServerMachine((Lists(),))


def join(machine: ServerMachine, member: int, like: ServerMachine) -> None:
    """A member joins and tells what a machine like that one knows."""
    machine.reconfigure(
        1, Change("learn", member, encode_change_context(ChangeContext((f"http://{member}",))))
    )
    machine.apply(2, like.publish_command(NOW, member, f"n{member}", ("http://c",)))


def test_a_command_of_every_version_is_in_the_log_as_ever() -> None:
    command = Set(NOW, b"/1/k", b"v")
    assert old().encode(command) == encode(command)
    assert old().decode(encode(command)) == command


@pytest.mark.parametrize(
    ("command", "outcome"), [(Set(NOW, b"/1/k", b"v"), Event), (Set(NOW, b"/", b""), StoreError)]
)
def test_what_the_store_refuses_is_an_outcome_too(command: Command, outcome: type) -> None:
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


def test_the_version_waits_for_members_that_have_not_started_but_not_for_ever() -> None:
    machine = old()
    machine.reconfigure(1, Change("learn", 7, encode_change_context(ChangeContext(("http://7",)))))
    assert not list(machine.due_commands(NOW, leader_seconds=4.0))
    assert len(list(machine.due_commands(NOW, leader_seconds=6.0))) == 1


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


def test_a_member_that_has_not_started_yet_holds_no_kind_back(new: ServerMachine) -> None:
    join(new, 1, like=new)
    new.reconfigure(2, Change("add", 7, encode_change_context(ChangeContext(("http://7",)))))
    new.check(new.encode(APPEND))


def test_a_part_checks_what_other_members_propose(new: ServerMachine) -> None:
    with pytest.raises(ValueError, match="not for lists"):
        new.check(new.encode(ApplierCommand(KIND, b"!")))


def test_a_kind_names_a_version_that_there_is() -> None:
    """Else an older member would advise to install what nobody has."""
    _, _, version = V3_KIND.rpartition(" ")
    assert [int(n) for n in version.split(".")] <= [int(n) for n in __version__.split(".")]


def test_who_does_not_know_a_command_says_which_version_does(new: ServerMachine) -> None:
    with pytest.raises(UnknownCommand, match=r"uses 'lists'.*install vard_http 9\.1\.0 or later"):
        old().decode(new.encode(APPEND))


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\xc1\x00", b"\xc1\x09short", b"\xc1\x01\xff"])
def test_bytes_that_are_no_command_are_refused(data: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - whichever
        old().check(data)


def test_a_part_has_its_commands_and_its_share(new: ServerMachine) -> None:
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


def test_a_part_that_a_snapshot_does_not_know_is_empty_afterwards(new: ServerMachine) -> None:
    new.apply(1, APPEND)
    new.restore(old().freeze())
    assert new.digest() == old().digest()


def test_an_older_member_takes_a_snapshot_without_new_parts_and_no_other(
    new: ServerMachine,
) -> None:
    new.apply(1, Set(NOW, b"/1/k", b"v"))
    reader = old()
    reader.restore(new.freeze())
    assert reader.digest() == new.digest()
    new.apply(2, APPEND)
    with pytest.raises(UnknownCommand, match=r"9\.1\.0"):
        reader.restore(new.freeze())


def test_a_snapshot_leaves_out_what_is_on_disk_by_itself() -> None:
    rows = MemoryRows()
    ours, other = ServerMachine((V3Applier(rows),)), ServerMachine((V3Applier(MemoryRows()),))
    ours.apply(1, Set(NOW, b"/1/k", b"v"))
    put = ApplierCommand(V3_KIND, encode_command(PutRequest(key=b"a", value=b"b"), NOW, ""))
    ours.apply(2, put)
    own, kept = list(ours.freeze()), list(ours.freeze_persistent())
    assert not any(map(ours.is_persistent_chunk, own))
    assert all(map(ours.is_persistent_chunk, kept))
    again = ServerMachine((V3Applier(rows),))
    again.restore(own)
    assert again.digest() == ours.digest()
    other.restore([*own, *kept])
    assert other.digest() == ours.digest()
    assert other.apply(2, put).status == TIMED_OUT, "it has that, but not the answer"
    assert other.digest() == ours.digest()


def test_a_damaged_share_is_refused(new: ServerMachine) -> None:
    new.apply(1, APPEND)
    *image, share = new.freeze()
    with pytest.raises(ValueError, match="damaged"):
        new.restore([*image, share[:-1] + b"?"])


def test_what_expires_together_goes_in_slices_to_the_same_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(machine_module, "MAX_EXPIRED_NODES_PER_SYNC", 10)
    at_once, sliced = old(), old()
    for machine in (at_once, sliced):
        for number in range(95):
            expires = NOW + (number * 7 % 50) * 1000
            machine.apply(1, Set(NOW, b"/1/%d" % number, b"v", expires=expires))
    later = NOW + 40_000
    at_once.apply(2, Sync(later))
    outcome: object = MORE_DUE
    left = []
    while outcome is MORE_DUE:
        (command, _) = sliced.due_commands(later, leader_seconds=99.0)
        outcome = sliced.apply(2, command)
        left.append(len(sliced.store.peek(b"/1").children))  # type: ignore[union-attr]
    assert outcome is None
    assert all(0 <= before - after <= 11 for before, after in pairwise([95, *left]))
    assert sliced.digest() == at_once.digest()
    events = [
        [(event.action, event.path, event.index) for event in machine.store.history.since(0)]
        for machine in (at_once, sliced)
    ]
    assert events[0] == events[1]
