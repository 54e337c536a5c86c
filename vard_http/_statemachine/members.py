"""Stores the cluster's members and version in the v2 store, below /0.

etcd stores them there too, and clients see it: each of these writes uses up a v2 index, so the
first key of a new cluster has index 4.
"""

import contextlib
from collections.abc import Iterable, Mapping
from typing import Any, Final

import orjson
from msgspec.structs import replace

from vard_http._config.identity import format_id
from vard_http._statemachine.protocol import Cluster, MemberRecord, decode_change_context
from vard_http._statemachine.v2 import Directory, Node, Store, StoreError
from vard_http.raft import Change

SYSTEM_PREFIX: Final = b"/0/"
MEMBERS: Final = b"/0/members"
REMOVED: Final = b"/0/removed_members"
VERSION: Final = b"/0/version"
V2_DATA_SETTING_PATH: Final = b"/0/v2-data"
"""The v2 store holds the cluster's value of `--v2-data` at this path."""
RESTORED_COUNTER_PATH: Final = b"/0/restored_counter"
IMPORTED_V3_PATH: Final = b"/0/imported_v3"
"""A start on etcd's data leaves a summary of v3's state here."""
CLUSTER_VERSION: Final = b"3.4.0"


def attributes_path(member: int) -> bytes:
    """Returns the path at which a member publishes its name and client URLs."""
    return b"%b/%b/attributes" % (MEMBERS, format_id(member).encode())


def attributes(
    name: str, client_urls: Iterable[str], commands: Iterable[str] = (), first_run: int = 0
) -> bytes:
    """Returns the JSON that a member publishes. `commands` become `Member.commands`."""
    published: dict[str, object] = {"name": name, "clientURLs": list(client_urls)}
    if kinds := sorted(commands):
        published["commands"] = kinds
    if first_run:
        published["firstRun"] = first_run
    return orjson.dumps(published)


def raft_attributes(peer_urls: Iterable[str], *, learner: bool = False) -> bytes:
    """Returns the JSON with a member's peer URLs and learner flag, in etcd's format."""
    return orjson.dumps({"peerURLs": list(peer_urls)} | ({"isLearner": True} if learner else {}))


def read_cluster(store: Store) -> Cluster:
    """Returns the members and the cluster version that `store` holds."""
    members = _children(store.peek(MEMBERS))
    removed = _children(store.peek(REMOVED))
    version = _value(store.peek(VERSION))
    # Every membership change writes one of these nodes, so their highest index identifies it.
    changes = [_children(member).get(b"raftAttributes") for member in members.values()]
    changes += removed.values()
    return Cluster(
        members=dict(sorted(_parse_members(members))),
        removed=frozenset(int(name, 16) for name in removed),
        version=version.decode() if version else None,
        changed_at=max((node.modified for node in changes if isinstance(node, Node)), default=0),
    )


def _children(node: Node | Directory | None) -> Mapping[bytes, Node | Directory]:
    return node.children if isinstance(node, Directory) else {}


def _parse_members(members: Mapping[bytes, Node | Directory]) -> Iterable[tuple[int, MemberRecord]]:
    for name, node in members.items():
        raft = _json(_children(node).get(b"raftAttributes"))
        if not raft:
            continue  # A member has published its attributes just after its removal.
        urls = tuple(raft.get("peerURLs") or ())
        member = MemberRecord(int(name, 16), urls, learner=raft.get("isLearner", False))
        yield member.id, with_attributes(member, _value(_children(node).get(b"attributes")))


def with_attributes(member: MemberRecord, value: bytes | None) -> MemberRecord:
    """Returns `member` with the attributes that it has published, such as its name.

    `value` is a result of `attributes`, or None if the member has not published yet.
    """
    published = orjson.loads(value or b"{}")
    return replace(
        member,
        name=published.get("name", ""),
        client_urls=tuple(published.get("clientURLs") or ()),
        commands=frozenset(published.get("commands") or ()),
        first_run=published.get("firstRun", 0),
    )


def _value(node: Node | Directory | None) -> bytes | None:
    return node.value if isinstance(node, Node) else None


def _json(node: Node | Directory | None) -> dict[str, Any]:
    value: dict[str, Any] = orjson.loads(_value(node) or b"{}")
    return value


def apply_change(store: Store, change: Change) -> None:
    """Writes a committed configuration change to the store.

    A change without a context is internal to Raft, such as the automatic promotion of a new member,
    and is ignored.
    """
    if not change.context:
        return
    context = decode_change_context(change.context)
    value = raft_attributes(context.peer_urls, learner=context.learner)
    count_lookups(store)
    name = format_id(change.node).encode()
    path = b"%b/%b" % (MEMBERS, name)
    tombstone = b"%b/%b" % (REMOVED, name)
    attributes_key = path + b"/raftAttributes"
    if change.operation == "remove":
        if store.peek(path) is not None:
            store.delete(path, directory=True, recursive=True, now=0)
        if store.peek(tombstone) is None:
            store.create(tombstone, b"", now=0)
    elif store.peek(attributes_key) is None:
        store.create(attributes_key, value, now=0)
    else:
        store.update(attributes_key, value, now=0)


def count_lookups(store: Store) -> None:
    """Repeats the reads with which etcd validates a change, for statistics (v2 contract 12.1)."""
    with contextlib.suppress(StoreError):
        store.get(MEMBERS, recursive=True, now=0)
        store.get(REMOVED, recursive=True, now=0)
