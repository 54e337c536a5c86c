"""The part `members`: who they are and the cluster's version, written below /0 of the v2 store.

etcd keeps them there, too: each write of it takes one of the indexes that v2's clients see, so a
new cluster's first key has index 4.
"""

import contextlib
from collections.abc import Iterable, Mapping
from typing import Any, Final

import orjson

from vard_http.config.identity import format_id
from vard_http.raft import Change
from vard_http.statemachine.protocol import Cluster, Member, decode_change_context
from vard_http.v2.store import Directory, Node, Store, StoreError

SYSTEM_PREFIX: Final = b"/0/"
MEMBERS: Final = b"/0/members"
REMOVED: Final = b"/0/removed_members"
VERSION: Final = b"/0/version"
CLUSTER_VERSION: Final = b"3.4.0"


def attributes_path(member: int) -> bytes:
    """Where a member publishes its name and client URLs."""
    return b"%b/%b/attributes" % (MEMBERS, format_id(member).encode())


def attributes(name: str, client_urls: Iterable[str], commands: Iterable[str] = ()) -> bytes:
    """What a member publishes of itself; `commands` as in Member."""
    published = {"name": name, "clientURLs": list(client_urls)}
    if kinds := sorted(commands):
        published["commands"] = kinds
    return orjson.dumps(published)


def raft_attributes(peer_urls: Iterable[str], *, learner: bool = False) -> bytes:
    """What the store says of a member's place in the cluster, as etcd writes it."""
    return orjson.dumps({"peerURLs": list(peer_urls)} | ({"isLearner": True} if learner else {}))


def read_cluster(store: Store) -> Cluster:
    """The bookkeeping as it stands in the store."""
    members, removed = _children(store.peek(MEMBERS)), _children(store.peek(REMOVED))
    changes = [_children(member).get(b"raftAttributes") for member in members.values()]
    changes += removed.values()
    return Cluster(
        members=dict(sorted(_members(members))),
        removed=frozenset(int(name, 16) for name in removed),
        version=value.decode() if (value := _value(store.peek(VERSION))) else None,
        changed_at=max((node.modified for node in changes if isinstance(node, Node)), default=0),
    )


def _children(node: Node | Directory | None) -> Mapping[bytes, Node | Directory]:
    return node.children if isinstance(node, Directory) else {}


def _members(members: Mapping[bytes, Node | Directory]) -> Iterable[tuple[int, Member]]:
    for name, node in members.items():
        raft = _json(_children(node).get(b"raftAttributes"))
        own = _json(_children(node).get(b"attributes"))
        member = Member(
            id=int(name, 16),
            peer_urls=tuple(raft.get("peerURLs") or ()),
            name=own.get("name", ""),
            client_urls=tuple(own.get("clientURLs") or ()),
            commands=frozenset(own.get("commands") or ()),
            learner=raft.get("isLearner", False),
        )
        yield member.id, member


def _value(node: Node | Directory | None) -> bytes | None:
    return node.value if isinstance(node, Node) else None


def _json(node: Node | Directory | None) -> dict[str, Any]:
    value: dict[str, Any] = orjson.loads(_value(node) or b"{}")
    return value


def apply_change(store: Store, change: Change) -> None:
    """Bring the bookkeeping in step with a committed change of configuration.

    A change without context is Raft's own affair, such as a learner's becoming a voter.
    """
    if not change.context:
        return
    reason = decode_change_context(change.context)
    peer_urls = raft_attributes(reason.peer_urls, learner=reason.learner)
    count_lookups(store)
    name = format_id(change.node).encode()
    path, tombstone = b"%b/%b" % (MEMBERS, name), b"%b/%b" % (REMOVED, name)
    place = path + b"/raftAttributes"
    if change.operation == "remove":
        if store.peek(path) is not None:
            store.delete(path, directory=True, recursive=True, now=0)
        if store.peek(tombstone) is None:
            store.create(tombstone, b"", now=0)
    elif store.peek(place) is None:
        store.create(place, peer_urls, now=0)
    else:
        store.update(place, peer_urls, now=0)


def count_lookups(store: Store) -> None:
    """Read what etcd reads to validate a change: its statistics count that (contract 12.1)."""
    with contextlib.suppress(StoreError):
        store.get(MEMBERS, recursive=True, now=0)
        store.get(REMOVED, recursive=True, now=0)
