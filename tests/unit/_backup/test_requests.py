"""Checks that replaying etcd's log entries changes our stores as it changed etcd's."""

from base64 import b64encode

import pytest

from tests.harness.in_process.v2_store import NOW
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.etcd_files import K, message, put, replay_log
from vard_http._backup import TransferError
from vard_http._backup.etcd.messages import (
    CONFIGURATION,
    NORMAL,
    EtcdEntry,
    EtcdRequest,
    InternalRequest,
)
from vard_http._backup.etcd.requests import command_of
from vard_http._protobuf.administration import AuthUserAddRequest
from vard_http._protobuf.protobuf import decode, encode
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import (
    Command,
    CompareAndDelete,
    CompareAndSwap,
    Create,
    Delete,
    Node,
    QuorumGet,
    Set,
    Store,
    Sync,
    Update,
)


@pytest.mark.parametrize(
    ("request_data", "command"),
    [
        (put(), Set(NOW, K, b"v", False, 0, False)),
        (put(f5=1, f9=77), Set(NOW, K, b"v", True, 77, False)),
        (put(f17=1), Set(NOW, K, b"v", False, 0, True)),
        (put(f8=0), Create(NOW, K, b"v", False, False, 0)),
        (put(f8=0, f6=b"p", f7=3), Create(NOW, K, b"v", False, False, 0)),
        (put(f8=1), Update(NOW, K, b"v", 0, False)),
        (put(f8=1, f6=b"p"), CompareAndSwap(NOW, K, b"v", b"p", 0, 0, False)),
        (put(f7=3), CompareAndSwap(NOW, K, b"v", b"", 3, 0, False)),
        (put(f2=b"POST"), Create(NOW, K, b"v", False, True, 0)),
        (put(f2=b"DELETE", f5=1, f12=1), Delete(NOW, K, True, True)),
        (put(f2=b"DELETE", f6=b"p"), CompareAndDelete(NOW, K, b"p", 0)),
        (put(f2=b"QGET", f12=1, f13=1), QuorumGet(NOW, K, True, True)),
        (put(f2=b"SYNC", f15=5), Sync(5)),
        (put(f3=b"/2/users/"), Set(NOW, b"/2/users", b"v", False, 0, False)),
        (put(f9=(1 << 64) - 5), Set(NOW, K, b"v", False, -5, False)),
    ],
)
def test_a_request_becomes_the_command_that_etcd_would_apply(
    request_data: bytes, command: Command
) -> None:
    assert command_of(decode(EtcdRequest, request_data), NOW) == command


def test_an_unknown_method_is_rejected() -> None:
    with pytest.raises(TransferError, match="unknown method b'PATCH'"):
        command_of(EtcdRequest(method=b"PATCH"), NOW)


def replayed(*entries: tuple[int, bytes]) -> tuple[Store, V3Applier]:
    store = Store()
    applier = V3Applier(MemoryRows())
    replay_log(
        store,
        applier,
        [
            EtcdEntry(index=i, term=1, kind=kind, data=data)
            for i, (kind, data) in enumerate(entries, 1)
        ],
    )
    return store, applier


def value(store: Store, path: bytes) -> bytes | None:
    node = store.peek(path)
    return node.value if isinstance(node, Node) else None


def test_requests_are_found_plain_and_wrapped() -> None:
    store, applier = replayed(
        (NORMAL, b""),
        (NORMAL, put()),
        (NORMAL, message(f1=4, f2=put(f3=b"/1/wrapped"), f100=b"")),
    )
    assert value(store, K) == value(store, b"/1/wrapped") == b"v"
    assert applier.store.applied == 0


def test_v3_writes_are_applied_unless_the_store_already_has_them() -> None:
    puts = [(NORMAL, message(f1=4, f4=message(f1=b"k", f2=b"%d" % number))) for number in range(3)]
    store, applier = replayed(*puts)
    assert (store.index, applier.store.applied, applier.store.revisions.revision) == (0, 3, 4)
    replay_log(store, applier, [EtcdEntry(index=3, term=1, data=puts[0][1])])
    assert applier.store.revisions.revision == 4


def test_lease_checkpoints_are_recorded_and_cleared() -> None:
    def checkpoint(lease: int, seconds: int) -> tuple[int, bytes]:
        return NORMAL, message(f1=4, f11=message(f1=message(f1=lease, f2=seconds)))

    grants = [(NORMAL, message(f1=4, f8=message(f1=600, f2=lease))) for lease in (7, 8)]
    _, applier = replayed(*grants, checkpoint(7, 300), checkpoint(8, 300), checkpoint(8, 0))
    assert {lease.id: lease.checkpoint for lease in applier.store.leases} == {7: 300, 8: 0}


def add(member: int, url: str) -> tuple[int, bytes]:
    context = f'{{"id":{member},"peerURLs":["{url}"]}}'.encode()
    return CONFIGURATION, message(f1=1, f2=0, f3=member, f4=context)


def test_membership_changes_advance_the_index_as_in_etcd() -> None:
    move = message(f1=1, f2=2, f3=0xB, f4=b'{"id":11,"peerURLs":["http://c:1"]}')
    remove = message(f1=1, f2=1, f3=0xA)
    store, _ = replayed(add(0xA, "http://a:1"), add(0xB, "http://b:1"), (CONFIGURATION, move))
    assert store.index == 3
    store, _ = replayed(
        add(0xA, "http://a:1"),
        add(0xB, "http://b:1"),
        (CONFIGURATION, move),
        (CONFIGURATION, remove),
    )
    cluster = read_cluster(store)
    assert store.index == 5
    assert {id: member.peer_urls for id, member in cluster.members.items()} == {
        0xB: ("http://c:1",)
    }
    assert cluster.removed == {0xA}


@pytest.mark.parametrize(
    "change",
    [
        add(0xA, "http://other:1"),
        add(0xB, "http://a:1"),
        (CONFIGURATION, message(f1=1, f2=1, f3=0xC)),
        (CONFIGURATION, message(f1=1, f2=2, f3=0xC, f4=b'{"peerURLs":[]}')),
        (CONFIGURATION, message(f1=1, f2=0, f3=0xA, f4=b'{"isPromote":true}')),
    ],
    ids=["known", "same url", "remove unknown", "move unknown", "promote voter"],
)
def test_rejected_membership_changes_do_not_advance_the_index(change: tuple[int, bytes]) -> None:
    store, _ = replayed(add(0xA, "http://a:1"), change)
    assert store.index == 1


def test_attributes_of_a_removed_member_are_ignored() -> None:
    attributes = put(f3=b"/0/members/a/attributes", f4=b'{"name":"n"}')
    store, _ = replayed((NORMAL, attributes))
    assert store.index == 0
    store, _ = replayed(add(0xA, "http://a:1"), (NORMAL, attributes))
    assert read_cluster(store).members[0xA].name == "n"


def test_the_attribute_and_version_requests_of_etcd_3_5_are_applied() -> None:
    published = message(f1=0xA, f2=message(f1=b"n", f2=b"http://a:2"))
    store, _ = replayed(
        add(0xA, "http://a:1"),
        (NORMAL, message(f1301=published)),
        (NORMAL, message(f1300=message(f1=b"3.5.0"))),
    )
    cluster = read_cluster(store)
    assert cluster.members[0xA].client_urls == ("http://a:2",)
    assert cluster.version == "3.5.0"
    assert store.index == 3


def test_events_are_dated_by_the_next_sync() -> None:
    store, _ = replayed((NORMAL, put()), (NORMAL, put(f2=b"SYNC", f15=55)), (NORMAL, put()))
    assert [event.now for event in store.history.since(0)] == [55, 55]


def test_a_ttl_that_no_sync_dates_is_not_shown() -> None:
    store, _ = replayed((NORMAL, put(f9=NOW)))
    (event,) = store.history.since(0)
    assert b'"expiration"' in event.to_json()
    assert b'"ttl"' not in event.to_json()


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        (2, b""),
        (NORMAL, b"\xff"),
        (NORMAL, message(f2=b"PUT", f3=0, f4=b"v")),
        (NORMAL, message(f2=b"SYNC", f15=b"soon")),
        (NORMAL, message(f1301=message(f1=b"x"))),
        (CONFIGURATION, message(f2=0, f3=1, f4=b"no JSON")),
        (CONFIGURATION, message(f2=0, f3=1, f4=b'{"peerURLs":[[]]}')),
        (CONFIGURATION, message(f2=0, f3=1, f4=b'{"peerURLs":{"a":1}}')),
    ],
)
def test_invalid_entries_are_rejected(kind: int, data: bytes) -> None:
    with pytest.raises(TransferError, match="entry 1 of etcd's log cannot be decoded"):
        replayed((kind, data))


def test_a_password_in_the_log_of_etcd_3_5_is_stored_as_its_bare_hash() -> None:
    hashed = b"$2a$10$" + b"x" * 53
    added = AuthUserAddRequest(name="u", hashedPassword=b64encode(hashed).decode())
    applier = V3Applier(MemoryRows())
    replay_log(Store(), applier, [EtcdEntry(index=1, data=encode(InternalRequest(user_add=added)))])
    assert applier.store.auth.users["u"].password == hashed
