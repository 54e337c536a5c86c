"""Tests of vard requests on the v2 store (VarD.v), and the cache of outputs (Raft.v)."""

from collections.abc import Sequence
from hashlib import sha256

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness.in_process.v2_store import NOW, SECOND, EventCollector
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.v2 import Node, Store, StoreSnapshotError, encode_store_snapshot
from vard_http._statemachine.vard_sessions import (
    MAX_CACHE_BYTES,
    MAX_CLIENTS,
    MAX_VALUE_BYTES,
    ClientCache,
    ClientEntry,
    ClientRequest,
    Operation,
    Output,
    Rejection,
    is_word,
)

ALICE = b"a" * 16
BOB = b"b" * 16

REQUESTS = st.builds(
    ClientRequest,
    st.integers(NOW, NOW + 10 * SECOND),
    st.sampled_from((b"1" * 16, b"2" * 16)),
    st.integers(0, 3),
    st.sampled_from(("get", "put", "del", "cas", "cad")),
    st.sampled_from((b"a", b"b", b"/a//b", b"a/b/a", b"/")),
    st.sampled_from((b"", b"x", b"y", b"-")),
    st.none() | st.sampled_from((b"x", b"y")),
)
"""Generates requests of two vard clients, with occasional repeats of a request number."""


def execute(
    machine: ServerMachine,
    operation: Operation,
    key: bytes,
    value: bytes = b"",
    expected: bytes | None = None,
    *,
    number: int = 1,
    client: bytes = ALICE,
) -> Output:
    """Applies one request and returns the client's cached output."""
    run(machine, [ClientRequest(NOW, client, number, operation, key, value, expected)])
    last = machine.clients.last(client)
    assert last is not None
    return last.output


def run(machine: ServerMachine, log: Sequence[ClientRequest]) -> None:
    for index, request in enumerate(log, 1):
        machine.apply(index, machine.decode(machine.encode(request)))


def machine_with(*files: bytes, value: bytes = b"v") -> ServerMachine:
    machine = ServerMachine()
    for path in files:
        machine.store.set(path, value, now=NOW)
    return machine


def copied(machine: ServerMachine) -> ServerMachine:
    copy = ServerMachine()
    copy.restore(machine.freeze())
    return copy


def value_of(store: Store, path: bytes) -> bytes | None:
    node = store.peek(path)
    return node.value if isinstance(node, Node) else None


@pytest.mark.parametrize(
    ("present", "operation", "value", "expected", "after"),
    [
        (None, "get", b"", None, None),
        (b"x", "get", b"", None, b"x"),
        (None, "put", b"y", None, b"y"),
        (b"x", "put", b"y", None, b"y"),
        (None, "del", b"", None, None),
        (b"x", "del", b"", None, None),
        (None, "cas", b"y", None, b"y"),
        (b"x", "cas", b"y", None, b"x"),
        (None, "cas", b"y", b"x", None),
        (b"x", "cas", b"y", b"x", b"y"),
        (b"x", "cas", b"y", b"z", b"x"),
        (None, "cad", b"", b"x", None),
        (b"x", "cad", b"", b"x", None),
        (b"x", "cad", b"", b"z", b"x"),
        (b"-", "cas", b"y", None, b"-"),
        (b"-", "cad", b"", b"-", None),
    ],
)
def test_a_request_has_the_same_effect_as_in_vard(
    present: bytes | None,
    operation: Operation,
    value: bytes,
    expected: bytes | None,
    after: bytes | None,
) -> None:
    machine = ServerMachine()
    if present is not None:
        machine.store.set(b"/1/k", present, now=NOW)
    assert execute(machine, operation, b"k", value, expected) == Output(b"k", after, present)
    assert value_of(machine.store, b"/1/k") == after


@pytest.mark.parametrize(
    ("key", "path"),
    [
        (b"k", b"/1/k"),
        (b"/k", b"/1/k"),
        (b"a/b", b"/1/a/b"),
        (b"//a//b/", b"/1/a/b"),
        (b"-", b"/1/-"),
    ],
)
def test_a_key_maps_to_the_v2_file_of_that_name(key: bytes, path: bytes) -> None:
    machine = ServerMachine()
    assert execute(machine, "put", key, b"x") == Output(key, b"x", None)
    assert value_of(machine.store, path) == b"x"


@pytest.mark.parametrize(
    ("operation", "value", "expected", "rejection"),
    [
        ("get", b"", None, Rejection.NONE),
        ("del", b"", None, Rejection.NONE),
        ("cad", b"", b"x", Rejection.NONE),
        ("cas", b"y", b"x", Rejection.NONE),
        ("put", b"y", None, Rejection.DIRECTORY),
        ("cas", b"y", None, Rejection.DIRECTORY),
    ],
)
@pytest.mark.parametrize("key", [b"d", b"/"])
def test_a_directory_is_not_a_key_and_cannot_become_one(
    key: bytes, operation: Operation, value: bytes, expected: bytes | None, rejection: Rejection
) -> None:
    machine = machine_with(b"/1/d/f")
    before = machine.digest()
    assert execute(machine, operation, key, value, expected) == Output(key, None, None, rejection)
    machine.clients = ClientCache()
    assert machine.digest() == before


def test_there_is_no_key_below_a_key() -> None:
    machine = machine_with(b"/1/f")
    assert execute(machine, "get", b"f/g") == Output(b"f/g", None, None)
    rejected = execute(machine, "put", b"f/g", b"x", number=2)
    assert rejected == Output(b"f/g", None, None, Rejection.BELOW_A_KEY)


@pytest.mark.parametrize(
    "foreign", [b"", b"a b", b"a_b", b"\xff", b"--", b"x" * (MAX_VALUE_BYTES + 1)]
)
@pytest.mark.parametrize("operation", ["get", "put", "del", "cas", "cad"])
def test_a_value_that_vard_cannot_express_is_not_changed(
    operation: Operation, foreign: bytes
) -> None:
    machine = machine_with(b"/1/k", value=foreign)
    output = execute(machine, operation, b"k", b"x", b"x")
    assert output == Output(b"k", None, None, Rejection.FOREIGN_VALUE)
    assert value_of(machine.store, b"/1/k") == foreign


@pytest.mark.parametrize("word", [b"a", b"0/Z", b"-", b"x" * MAX_VALUE_BYTES])
def test_values_in_vards_alphabet_are_words(word: bytes) -> None:
    assert is_word(word)


def test_a_write_clears_the_ttl_and_notifies_watchers() -> None:
    machine = ServerMachine()
    store = machine.store
    store.set(b"/1/k", b"x", expires=NOW + SECOND, now=NOW)
    collector = EventCollector()
    store.watch(b"/1/k", stream=True, deliver=collector)
    execute(machine, "cas", b"k", b"y", b"x")
    assert not store.has_ttl
    assert collector.received == [("compareAndSwap", b"/1/k")]


def test_a_repeated_request_is_applied_once() -> None:
    machine = ServerMachine()
    first = execute(machine, "cas", b"k", b"x", None, number=5)
    machine.store.set(b"/1/k", b"other", now=NOW)
    index = machine.store.index
    assert execute(machine, "cas", b"k", b"x", None, number=5) == first
    assert execute(machine, "put", b"k", b"y", number=5) == first, (
        "the number counts, not the request"
    )
    assert execute(machine, "del", b"k", number=4) == first, "an older request is skipped"
    assert machine.store.index == index
    assert execute(machine, "get", b"k", number=6).value == b"other"


def test_each_client_has_numbers_of_its_own() -> None:
    machine = ServerMachine()
    assert execute(machine, "put", b"k", b"x", client=ALICE).old is None
    assert execute(machine, "put", b"k", b"y", client=BOB).old == b"x"


@pytest.mark.ci
@settings(deadline=None)
@given(st.lists(REQUESTS, max_size=20), st.data())
def test_repeating_applied_requests_changes_nothing(
    log: list[ClientRequest], data: st.DataObject
) -> None:
    once = ServerMachine()
    repeated = ServerMachine()
    for position, request in enumerate(log):
        run(once, [request])
        earlier = data.draw(st.lists(st.sampled_from(log[: position + 1]), max_size=3))
        run(repeated, [request, *earlier])
        assert repeated.store.index == once.store.index
        assert repeated.clients.entries() == once.clients.entries()


@pytest.mark.ci
@settings(deadline=None)
@given(st.lists(REQUESTS, max_size=20), st.lists(REQUESTS, max_size=20))
def test_the_client_cache_survives_a_snapshot(
    before: list[ClientRequest], after: list[ClientRequest]
) -> None:
    machine = ServerMachine()
    run(machine, before)
    restored = copied(machine)
    assert restored.clients.entries() == machine.clients.entries()
    run(machine, after)
    run(restored, after)
    assert restored.digest() == machine.digest()


def test_a_snapshot_without_clients_has_no_clients_field() -> None:
    assert not [chunk for chunk in machine_with(b"/1/a").freeze() if b"clients" in chunk]


def test_commands_and_snapshots_are_byte_identical_to_version_0_1() -> None:
    """This version must read the data of version 0.1, and version 0.1 must read what it sends."""
    operations: tuple[Operation, ...] = ("get", "put", "del", "cas", "cad")
    log = [
        ClientRequest(
            NOW + n,
            b"%016d" % (n % 30),
            n,
            operations[n % 5],
            b"k%d" % (n % 50),
            b"x" * (n % 400) if n % 5 in (1, 3) else b"",
            b"x" if n % 5 == 4 else None,
        )
        for n in range(300)
    ]
    machine = ServerMachine()
    run(machine, log)
    commands = sha256(b"".join(map(machine.encode, log))).hexdigest()
    assert commands == "af136171391c4042afe24b2c0e95b4691753892cae94417c3491500882b42849"
    snapshot = sha256(b"".join(machine.freeze())).hexdigest()
    assert snapshot == "257adc96750606d981fb89a4a6f2e2266fdaec223f8460b5385683254dd89637"
    assert machine.digest() == "7bf16486d687608e642486ce91a7119407bdef7a57d0435a3d7d9ea85cb22d3d"


def test_a_snapshot_of_many_clients_takes_several_chunks() -> None:
    machine = ServerMachine()
    for number in range(3000):
        execute(machine, "put", b"k", b"x" * 100, client=b"%016d" % number)
    assert sum(b"clients" in chunk for chunk in machine.freeze()) > 5
    assert copied(machine).clients.entries() == machine.clients.entries()


def test_a_snapshot_whose_clients_are_damaged_changes_nothing() -> None:
    machine = machine_with(b"/1/a")
    junk = ClientEntry(b"c", -1, Output(b"k", None, None, Rejection.NONE))
    damaged = msgspec.structs.replace(machine.image(), clients=[junk])
    before = machine.digest()
    with pytest.raises(StoreSnapshotError):
        machine.restore(encode_store_snapshot(damaged))
    assert machine.digest() == before


def test_the_digest_includes_the_client_cache() -> None:
    first = ServerMachine()
    other = ServerMachine()
    execute(first, "get", b"k")
    execute(other, "get", b"k", number=2)
    assert first.digest() != other.digest()


def test_the_least_recently_served_client_is_evicted_first() -> None:
    cache = ClientCache()
    for number in range(MAX_CLIENTS):
        cache.save(ClientEntry(b"%016d" % number, 0, Output(b"k", None, None)))
    cache.save(ClientEntry(b"%016d" % 0, 1, Output(b"k", None, None)))
    cache.save(ClientEntry(ALICE, 0, Output(b"k", None, None)))
    assert len(cache) == MAX_CLIENTS
    assert cache.last(b"%016d" % 1) is None
    assert cache.last(b"%016d" % 0) is not None


def test_large_outputs_evict_others_but_never_the_newest() -> None:
    cache = ClientCache()
    large = Output(b"k", b"x" * (MAX_CACHE_BYTES // 2), None)
    for client in (ALICE, BOB, b"c" * 16):
        cache.save(ClientEntry(client, 0, large))
    assert [entry.client for entry in cache.entries()] == [b"c" * 16]
    cache.save(ClientEntry(BOB, 0, Output(b"k", b"x" * MAX_CACHE_BYTES, b"x")))
    assert [entry.client for entry in cache.entries()] == [BOB]
    cache.save(ClientEntry(BOB, 1, Output(b"k", None, None)))
    cache.save(ClientEntry(ALICE, 1, large))
    assert len(cache) == 2
