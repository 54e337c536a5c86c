"""How the history of v2 keys is recorded, replicated and purged."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from vard_http._statemachine import (
    ApplierCommand,
    ChangeContext,
    ServerMachine,
    UnsupportedByCluster,
    encode_change_context,
    purges,
)
from vard_http._statemachine.key_history import PERMANENT, V2, Change, Purge
from vard_http._statemachine.members import attributes, attributes_path
from vard_http._statemachine.v2 import Command, CompareAndSwap, Delete, Set, Sync
from vard_http._statemachine.v2_history import KIND, AuthoredCommand, KeyHistoryApplier
from vard_http._storage import Identity, Storage, open_storage
from vard_http.raft import Change as RaftChange

TTL_UNIT = 10**17
SET = Set(5, b"/1/a", b"1")


@pytest.fixture
def storages(tmp_path: Path) -> Iterator[list[Storage]]:
    opened = [open_storage(tmp_path / name, Identity(1, 1, "n")) for name in ("a", "b")]
    yield opened
    for storage in opened:
        storage.close()


def make_machine(storage: Storage) -> ServerMachine:
    return ServerMachine((KeyHistoryApplier(storage.history),))


def apply_all(machine: ServerMachine, *commands: Command, by: str = "me") -> None:
    for command in commands:
        machine.apply(1, machine.decode(machine.encode(AuthoredCommand(by, command))))


def recorded_changes(storage: Storage) -> list[Change]:
    while not storage.request_history_flush():
        storage.write_slice()
    history = storage.history
    return [change for span in history.spans() for change in reversed(history.read(span))]


def test_each_change_is_recorded_with_the_previous_value(storages: list[Storage]) -> None:
    machine = make_machine(storages[0])
    apply_all(
        machine,
        SET,
        CompareAndSwap(6, b"/1/a", b"2", b"1"),
        Set(7, b"/1/ttl", b"3", False, 10 * TTL_UNIT),
    )
    apply_all(machine, Delete(8, b"/1/a"), Set(9, b"/2/secret", b"x"), Set(9, b"/1/dir", b"", True))
    apply_all(
        machine,
        CompareAndSwap(9, b"/1/ttl", b"2", b"wrong"),
        Set(9, b"/1/ttl", b"", False, 20 * TTL_UNIT, True),
    )
    machine.apply(1, Sync(30 * TTL_UNIT))
    assert recorded_changes(storages[0]) == [
        Change(V2, 1, 5, "me", "set", b"/a"),
        Change(V2, 2, 6, "me", "compareAndSwap", b"/a", 1, b"1", PERMANENT),
        Change(V2, 3, 7, "me", "set", b"/ttl"),
        Change(V2, 4, 8, "me", "delete", b"/a", 2, b"2", PERMANENT),
        Change(V2, 8, 30 * TTL_UNIT, "", "expire", b"/ttl", 7, b"3", 20 * TTL_UNIT),
    ]


def test_changes_replayed_after_a_restart_are_recorded_once(storages: list[Storage]) -> None:
    storage = storages[0]
    apply_all(make_machine(storage), SET, Set(6, b"/1/d/b", b"2"), Delete(7, b"/1/d", True, True))
    before = recorded_changes(storage)
    apply_all(make_machine(storage), SET, Set(6, b"/1/d/b", b"2"), Delete(7, b"/1/d", True, True))
    assert recorded_changes(storage) == before
    assert [change.key for change in before] == [b"/a", b"/d/b", b"/d/", b"/d/b"]


def test_a_snapshot_replaces_an_older_history_but_not_a_newer_one(storages: list[Storage]) -> None:
    machine, other = map(make_machine, storages)
    apply_all(machine, SET, Set(6, b"/1/a", b"2"))
    expected = recorded_changes(storages[0])
    chunks = [*machine.freeze(), *machine.freeze_persistent()]
    other.restore(chunks)
    assert recorded_changes(storages[1]) == expected
    apply_all(other, Set(7, b"/1/a", b"3"))
    assert len(recorded_changes(storages[1])) == 3
    make_machine(storages[1]).restore(chunks)
    assert len(recorded_changes(storages[1])) == 3


def test_a_snapshot_replaces_an_older_history_although_a_clock_has_gone_back(
    storages: list[Storage],
) -> None:
    machine, other = map(make_machine, storages)
    apply_all(other, SET)
    assert len(recorded_changes(storages[1])) == 1
    apply_all(machine, SET, Set(4, b"/1/a", b"2"))
    expected = recorded_changes(storages[0])
    other.restore([*machine.freeze(), *machine.freeze_persistent()])
    assert recorded_changes(storages[1]) == expected


@pytest.mark.parametrize("last_is_directory", [False, True])
def test_a_snapshot_completes_a_deletion_that_a_crash_has_cut(
    storages: list[Storage], last_is_directory: bool
) -> None:
    machine = make_machine(storages[0])
    apply_all(machine, Set(5, b"/1/d/a", b"1"), Set(5, b"/1/d/b", b"2"))
    apply_all(machine, Set(5, b"/1/d/c", b"", last_is_directory))
    apply_all(machine, Delete(6, b"/1/d", recursive=True))
    expected = recorded_changes(storages[0])
    storages[1].history.replace([expected[:-2]])
    staging = mock.Mock()
    restoration = make_machine(storages[1]).begin_restore(staging)
    for chunk in (*machine.freeze(), *machine.freeze_persistent()):
        restoration.add(chunk)
    staging.add_history.assert_called_once_with(expected)


def test_authors_and_history_are_withheld_while_a_member_is_too_old(
    storages: list[Storage],
) -> None:
    machine = make_machine(storages[0])
    for member, kinds in ((1, [KIND]), (2, [])):
        machine.apply(1, Set(0, b"/0/members/%d/raftAttributes" % member, b'{"peerURLs":[]}'))
        machine.apply(1, Set(0, attributes_path(member), attributes("n", [], kinds)))
    plain = ServerMachine()
    assert machine.encode(AuthoredCommand("me", SET)) == plain.encode(SET)
    apply_all(machine, SET)
    assert [change.by for change in recorded_changes(storages[0])] == [""]
    assert not list(machine.freeze_persistent())
    machine.apply(1, Set(0, attributes_path(2), attributes("n", [], [KIND])))
    assert machine.encode(AuthoredCommand("me", SET)) != plain.encode(SET)
    assert list(machine.freeze_persistent())


def purge(machine: ServerMachine, prefix: bytes) -> ApplierCommand:
    return ApplierCommand(purges.KIND, purges.encode(Purge(prefix, machine.store.index, 0, 9)))


def test_a_purge_is_rejected_until_all_members_support_it(storages: list[Storage]) -> None:
    machine = make_machine(storages[0])
    machine.reconfigure(
        1, RaftChange("add", 7, encode_change_context(ChangeContext(("http://a:1",))))
    )
    machine.apply(2, Set(1, attributes_path(7), attributes("old", (), [KIND])))
    with pytest.raises(UnsupportedByCluster, match="member old does not know 'history purge"):
        machine.encode(purge(machine, b""))


def test_a_purge_travels_in_a_snapshot_and_spares_later_changes(storages: list[Storage]) -> None:
    leader, follower = map(make_machine, storages)
    for machine, storage in zip((leader, follower), storages, strict=True):
        apply_all(machine, SET, Set(6, b"/1/a", b"2"), Set(7, b"/1/b", b"3"))
        assert len(recorded_changes(storage)) == 3
    command = purge(leader, b"/a")
    leader.apply(5, command)
    apply_all(leader, Set(8, b"/1/a", b"4"))
    follower.restore(leader.freeze())  # This omits the leader's history.
    assert follower.digest() == leader.digest()
    assert [change.key for change in recorded_changes(storages[1])] == [b"/b"]
    leader.apply(6, command)  # This is a client's retry.
    assert [(change.key, change.before) for change in recorded_changes(storages[0])] == [
        (b"/b", None),
        (b"/a", b"2"),
    ]
    assert leader.store.history.start_index == follower.store.history.start_index == 3


@pytest.mark.parametrize("is_directory", [False, True])
def test_the_history_of_a_deep_key_grows_only_with_its_length(
    storages: list[Storage], is_directory: bool
) -> None:
    key = b"/segment" * 1000
    write = Set(5, b"/1" + key, b"", is_directory)
    apply_all(make_machine(storages[0]), write, Delete(6, b"/1/segment", recursive=True))
    keys = [change.key.rstrip(b"/") for change in recorded_changes(storages[0])]
    assert {b"/segment", key} <= set(keys)
    assert sum(map(len, keys)) < 5 * len(key)
