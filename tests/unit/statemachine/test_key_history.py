"""Who changed a key of v2 is in the log once all members know what that is, and on disk."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from vard_http.raft import Change as RaftChange
from vard_http.statemachine import (
    ApplierCommand,
    ChangeContext,
    ServerMachine,
    UnsupportedByCluster,
    encode_change_context,
    purges,
)
from vard_http.statemachine.key_history import KIND, AuthoredCommand, HistoryApplier
from vard_http.statemachine.members import attributes, attributes_path
from vard_http.storage import Identity, Storage, open_storage
from vard_http.v2.store import Command, CompareAndSwap, Delete, Set, Sync
from vard_http.v3.mvcc.key_history import V2, Change, Purge

S = 10**17
SET = Set(5, b"/1/a", b"1")


@pytest.fixture
def storages(tmp_path: Path) -> Iterator[list[Storage]]:
    opened = [open_storage(tmp_path / name, Identity(1, 1, "n")) for name in ("a", "b")]
    yield opened
    for each in opened:
        each.close()


def machine(storage: Storage) -> ServerMachine:
    return ServerMachine((HistoryApplier(storage.history),))


def do(machine: ServerMachine, *commands: Command, by: str = "me") -> None:
    for command in commands:
        machine.apply(1, machine.decode(machine.encode(AuthoredCommand(by, command))))


def kept(storage: Storage) -> list[Change]:
    while not storage.request_history_flush():
        storage.write_slice()
    history = storage.history
    return [change for span in history.spans() for change in reversed(history.read(span))]


def test_each_change_is_kept_with_what_was_before(storages: list[Storage]) -> None:
    one = machine(storages[0])
    do(one, SET, CompareAndSwap(6, b"/1/a", b"2", b"1"), Set(7, b"/1/ttl", b"3", False, 10 * S))
    do(one, Delete(8, b"/1/a"), Set(9, b"/2/secret", b"x"), Set(9, b"/1/dir", b"", True))
    do(
        one,
        CompareAndSwap(9, b"/1/ttl", b"2", b"wrong"),
        Set(9, b"/1/ttl", b"", False, 20 * S, True),
    )
    one.apply(1, Sync(30 * S))
    assert kept(storages[0]) == [
        Change(V2, 1, 5, "me", "set", b"/a"),
        Change(V2, 2, 6, "me", "compareAndSwap", b"/a", 1, b"1"),
        Change(V2, 3, 7, "me", "set", b"/ttl"),
        Change(V2, 4, 8, "me", "delete", b"/a", 2, b"2"),
        Change(V2, 8, 30 * S, "", "expire", b"/ttl", 7, b"3"),
    ]


def test_what_comes_again_after_a_start_is_kept_once(storages: list[Storage]) -> None:
    storage = storages[0]
    do(machine(storage), SET, Set(6, b"/1/d/b", b"2"), Delete(7, b"/1/d", True, True))
    before = kept(storage)
    do(machine(storage), SET, Set(6, b"/1/d/b", b"2"), Delete(7, b"/1/d", True, True))
    assert kept(storage) == before
    assert len(before) == 3


def test_it_goes_to_a_member_that_was_away_and_not_back(storages: list[Storage]) -> None:
    one, other = map(machine, storages)
    do(one, SET, Set(6, b"/1/a", b"2"))
    expected = kept(storages[0])
    share = [*one.freeze(), *one.freeze_persistent()]
    other.restore(share)
    assert kept(storages[1]) == expected
    do(other, Set(7, b"/1/a", b"3"))
    assert len(kept(storages[1])) == 3
    machine(storages[1]).restore(share)
    assert len(kept(storages[1])) == 3


def test_a_member_of_an_older_version_is_not_told(storages: list[Storage]) -> None:
    one = machine(storages[0])
    for member, kinds in ((1, [KIND]), (2, [])):
        one.apply(1, Set(0, b"/0/members/%d/raftAttributes" % member, b'{"peerURLs":[]}'))
        one.apply(1, Set(0, attributes_path(member), attributes("n", [], kinds)))
    plain = ServerMachine()
    assert one.encode(AuthoredCommand("me", SET)) == plain.encode(SET)
    do(one, SET)
    assert [change.by for change in kept(storages[0])] == [""]
    assert not list(one.freeze_persistent())
    one.apply(1, Set(0, attributes_path(2), attributes("n", [], [KIND])))
    assert one.encode(AuthoredCommand("me", SET)) != plain.encode(SET)
    assert list(one.freeze_persistent())


def purge(machine: ServerMachine, prefix: bytes) -> ApplierCommand:
    return ApplierCommand(purges.KIND, purges.encode(Purge(prefix, machine.store.index, 0, 9)))


def test_a_purge_waits_until_all_members_know_it(storages: list[Storage]) -> None:
    one = machine(storages[0])
    one.reconfigure(1, RaftChange("add", 7, encode_change_context(ChangeContext(("http://a:1",)))))
    one.apply(2, Set(1, attributes_path(7), attributes("old", (), [KIND])))
    with pytest.raises(UnsupportedByCluster, match="member old does not know 'history purge"):
        one.encode(purge(one, b""))


def test_a_purge_comes_with_a_snapshot_and_spares_what_follows_it(storages: list[Storage]) -> None:
    leader, away = map(machine, storages)
    for one, storage in zip((leader, away), storages, strict=True):
        do(one, SET, Set(6, b"/1/a", b"2"), Set(7, b"/1/b", b"3"))
        assert len(kept(storage)) == 3
    command = purge(leader, b"/a")
    leader.apply(5, command)
    do(leader, Set(8, b"/1/a", b"4"))
    away.restore(leader.freeze())  # without the leader's history: it keeps its own
    assert away.digest() == leader.digest()
    assert [change.key for change in kept(storages[1])] == [b"/b"]
    leader.apply(6, command)  # as a client's retry would
    assert [(one.key, one.before) for one in kept(storages[0])] == [(b"/b", None), (b"/a", b"2")]
    assert leader.store.history.start_index == away.store.history.start_index == 3
