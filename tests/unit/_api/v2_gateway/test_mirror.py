"""Checks that v2 commands on v3 keys behave as they do in a native v2 store."""

from collections.abc import Iterator, Sequence
from itertools import count

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness.in_process.v2_store import NOW, SECOND, commands
from tests.harness.in_process.v3_outcomes import finished
from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._api.v2_gateway.layout import Transaction, lease_id
from vard_http._api.v2_gateway.mirror import KeyChange, ReloadRequired, TreeMirror, build_content
from vard_http._api.v2_gateway.planning import PlannedWrite
from vard_http._protobuf import messages
from vard_http._protobuf.jsonpb import from_json, read_value, to_json
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.log import old_limits
from vard_http._statemachine.mvcc.store import MvccStore as V3Store
from vard_http._statemachine.v2 import (
    Command,
    Create,
    Delete,
    Event,
    Node,
    QuorumGet,
    Set,
    Store,
    StoreError,
    Sync,
    apply,
)
from vard_http._statemachine.v2.tree import Directory
from vard_http.client.v3.messages import KeyValue

PREFIX = b"/legacy"


class FakeEtcd:
    """A v3 store whose writes return the changes that a watch would report."""

    def __init__(self) -> None:
        self.store = V3Store(MemoryRows())
        self.numbers = count()

    def run(self, message: messages.TxnRequest) -> Sequence[KeyChange] | None:
        """Executes a transaction and returns its changes, or None if a compare fails."""
        request = from_json(messages.TxnRequest, read_value(to_json(message).decode())[0])
        # The upstream may be a vard_http before 0.8.
        old_limits.check_ranges(self.store.revisions, request, old_limits.MAX_KEYS)
        if not finished(self.store.txn(request)).succeeded:
            return None
        return [_change(decode(messages.KeyValue, row.kv)) for row in self.store.changes]

    def put(self, key: bytes, value: bytes = b"v") -> Sequence[KeyChange]:
        """Puts a key as a v3 client would, without an action record."""
        self.store.put(messages.PutRequest(key=PREFIX + key, value=value))
        return [_change(decode(messages.KeyValue, row.kv)) for row in self.store.changes]

    def delete(self, key: bytes) -> Sequence[KeyChange]:
        self.store.delete_range(messages.DeleteRangeRequest(key=PREFIX + key))
        return [_change(decode(messages.KeyValue, row.kv)) for row in self.store.changes]

    def keys(self) -> Iterator[KeyValue]:
        response = finished(self.store.range(messages.RangeRequest(key=b"\0", range_end=b"\0")))
        for kv in response.kvs:
            yield _change(decode(messages.KeyValue, kv)).kv

    @property
    def revision(self) -> int:
        return self.store.revisions.current


def _change(kv: messages.KeyValue) -> KeyChange:
    key = kv.key.removeprefix(PREFIX)
    mirrored = KeyValue(key, kv.value, kv.lease, kv.mod_revision, kv.create_revision)
    return KeyChange(mirrored, deleted=not kv.version)


class Gateway:
    """A Gateway has a mirror that sees only the changes that the test passes to it."""

    def __init__(self, etcd: FakeEtcd) -> None:
        self.etcd = etcd
        self.mirror = TreeMirror(PREFIX)
        self.refill()

    def refill(self) -> None:
        self.mirror.load(build_content(self.etcd.revision, self.etcd.keys()))

    def passes_the_history_check(self) -> bool:
        return self.mirror.has_content(build_content(self.etcd.revision, self.etcd.keys()))

    def plan(self, command: Command) -> PlannedWrite:
        planned = apply(self.mirror, command)
        assert isinstance(planned, PlannedWrite)
        if isinstance(command, Create) and command.in_order:
            self.mirror.name_in_order(planned)
        if planned.leased_put is not None:
            lease = planned.leased_put.lease = lease_id(planned.expires, next(self.etcd.numbers))
            self.etcd.store.grant(messages.LeaseGrantRequest(ID=lease, TTL=60))
        return planned

    def run(self, planned: PlannedWrite, now: int) -> Event | None:
        changes = self.etcd.run(planned.transaction.message())
        assert changes is not None
        return self.follow(changes, now)

    def follow(self, changes: Sequence[KeyChange], now: int = NOW) -> Event | None:
        return self.mirror.apply_revision(self.etcd.revision, changes, now)


def tree(store: Store, *, created: bool = True) -> dict[bytes, Node]:
    """Returns all nodes by path. Without `created`, their createdIndex is set to 0."""
    nodes_by_path: dict[bytes, Node] = {}
    pending: list[tuple[bytes, Node | Directory]] = [(b"/1", store.root.children[b"1"])]
    while pending:
        path, entry = pending.pop()
        node = entry.node if isinstance(entry, Directory) else entry
        if not created:
            node = msgspec.structs.replace(node, created=0)
        nodes_by_path[path] = node
        if isinstance(entry, Directory):
            pending += [(b"%b/%b" % (path, name), child) for name, child in entry.children.items()]
    return nodes_by_path


def _in_seconds(command: Command) -> Command:
    """Rounds the expiry down, because a lease ID cannot encode nanoseconds."""
    expires = getattr(command, "expires", None)
    if expires is None:
        return command
    return msgspec.structs.replace(command, expires=expires // SECOND * SECOND)


_writes = commands.filter(
    lambda command: not isinstance(command, QuorumGet) and not getattr(command, "in_order", False)
).map(_in_seconds)


@pytest.mark.ci
@settings(deadline=None)
@given(st.lists(_writes, max_size=25))
def test_a_command_has_the_same_effect_as_in_a_v2_store(written: list[Command]) -> None:
    model = Store()
    gateway = Gateway(FakeEtcd())
    model.index = gateway.mirror.index
    for command in written:
        if isinstance(command, Sync):
            model.delete_expired(command.now)
            for planned in gateway.mirror.plan_expiries(command.now):
                gateway.run(planned, command.now)
        else:
            assert outcome(gateway, command) == expected(model, command)
        assert tree(gateway.mirror, created=False) == tree(model, created=False)
        assert gateway.passes_the_history_check()
    assert gateway.mirror.size == model.size
    indexes = [event.index for event in gateway.mirror.history.since(0)]
    assert len(set(indexes)) == len(indexes), "a v2 write would cost its watchers a gap"
    assert tree(Gateway(gateway.etcd).mirror) == tree(gateway.mirror)


@pytest.mark.ci
@settings(deadline=None)
@given(st.lists(st.tuples(_writes, st.booleans()), max_size=25))
def test_a_plan_from_a_stale_mirror_commits_only_if_it_is_still_valid(
    written: list[tuple[Command, bool]],
) -> None:
    model = Store()
    etcd = FakeEtcd()
    current = Gateway(etcd)
    stale = Gateway(etcd)
    model.index = current.mirror.index
    missed: list[tuple[int, Sequence[KeyChange]]] = []
    for command, catches_up in written:
        if isinstance(command, Sync):
            continue
        if catches_up:
            for revision, old_changes in missed:
                stale.mirror.apply_revision(revision, old_changes, command.now)
            missed = []
        try:
            changes = etcd.run(stale.plan(command).transaction.message())
        except StoreError:
            continue
        if changes is not None:
            missed.append((etcd.revision, changes))
            assert comparable(current.follow(changes, command.now)) == expected(model, command)
    assert tree(current.mirror, created=False) == tree(model, created=False)


_KEYS = (
    b"/a",
    b"/a/",
    b"/a/b",
    b"/a/b/",
    b"/a/b/c",
    b"/a-b",
    b"/a//b",
    b"/a/../b",
    b"/b/c",
    b"/",
)


_transactions = st.dictionaries(st.sampled_from(_KEYS), st.booleans(), min_size=1, max_size=4)


@pytest.mark.ci
@settings(deadline=None)
@given(st.lists(_transactions, max_size=15))
def test_all_gateways_show_the_same_tree_after_any_v3_writes(
    written: list[dict[bytes, bool]],
) -> None:
    gateway = Gateway(etcd := FakeEtcd())
    for keys in written:
        transaction = Transaction(PREFIX)
        for key, deleted in keys.items():
            if deleted:
                removal = messages.DeleteRangeRequest(key=PREFIX + key)
                transaction.success.append(messages.RequestOp(request_delete_range=removal))
            else:
                transaction.put(key, b"v")
        if changes := etcd.run(transaction.message()):
            try:
                gateway.follow(changes)
            except ReloadRequired:
                gateway.refill()
        assert shape(gateway.mirror) == shape(Gateway(etcd).mirror)
        assert gateway.passes_the_history_check()


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize("pause", ["none", "between slices", "after each event"])
@pytest.mark.parametrize(
    ("path", "key"), [(b"/1", None), (b"/1/a", None), (b"/1/a/y", b"/1/a/y"), (b"/1/b", b"/1/b/x")]
)
def test_a_long_poll_gets_its_only_event_of_a_revision_or_else_a_gap(
    is_open: bool, pause: str, path: bytes, key: bytes | None
) -> None:
    mirror = Gateway(etcd := FakeEtcd()).mirror
    if pause != "after each event":
        mirror.backlog.on_added = lambda: None
    transaction = Transaction(PREFIX)
    for each in (b"/a/x", b"/a/y", b"/b/x"):
        transaction.put(each, b"v")
    changes = etcd.run(transaction.message())
    received: list[bytes] = []
    gaps: list[None] = []

    def poll() -> None:
        mirror.watch(
            path,
            recursive=True,
            since=etcd.revision,
            deliver=lambda events: not received.extend(event.path for event in events),
            on_gap=lambda: gaps.append(None),
        )

    if is_open:
        poll()
    if pause == "between slices":
        mirror.apply_revision(etcd.revision, changes[:1], NOW)
        mirror.index = etcd.revision - 1
        mirror.backlog.deliver_all()
        changes = changes[1:]
    mirror.apply_revision(etcd.revision, changes, NOW)
    mirror.backlog.deliver_all()

    if key is None:
        assert len(gaps) == is_open
        with pytest.raises(StoreError) as raised:
            poll()
        assert (raised.value.code, received) == (401, [])
    else:
        assert not (gaps and pause == "none")
        if gaps or not is_open:
            poll()
        assert received == [key]


def test_a_directory_with_the_maximum_number_of_keys_can_be_deleted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(old_limits, "MAX_KEYS", 50)
    gateway = Gateway(FakeEtcd())
    for number in range(50):
        gateway.run(gateway.plan(Set(NOW, b"/1/a/%d" % number, b"v")), NOW)
    gateway.run(gateway.plan(Delete(NOW, b"/1/a", recursive=True)), NOW)
    assert shape(gateway.mirror) == {b"/1": None}


def shape(store: Store) -> dict[bytes, bytes | None]:
    return {path: node.value for path, node in tree(store).items()}


def outcome(gateway: Gateway, command: Command) -> object:
    try:
        return comparable(gateway.run(gateway.plan(command), command.now))
    except StoreError as error:
        return error.code, error.cause, error.index


def expected(model: Store, command: Command) -> object:
    try:
        return comparable(apply(model, command))
    except StoreError as error:
        return error.code, error.cause, error.index


def comparable(event: Event | None) -> object:
    """Returns the fields of an event that both stores must agree on: all but createdIndex."""
    assert event is not None
    nodes = [
        node and (node.value, node.modified, node.expires) for node in (event.node, event.prev)
    ]
    return event.action, event.path, event.index, nodes, event.refresh
