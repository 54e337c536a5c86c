"""`Keyspace` with the v3 API.

Results and errors take the form that they have in v2, so that scripts can treat both APIs alike.
All reads are sorted. The history is imported on first use, so that `get` starts sooner.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final

from vard_http._util.formatting import printable_path
from vard_http._vardctl.api import needs_api
from vard_http._vardctl.apis.events import KeyEvent, Node
from vard_http._vardctl.apis.hints import v2_key_hint
from vard_http._vardctl.apis.keyspace import (
    Conditions,
    Keyspace,
    KeyState,
    Moment,
    Outline,
    Scope,
)
from vard_http._vardctl.apis.v3.leases import LeaseTtls, format_lease
from vard_http._vardctl.apis.v3.ranges import KeyRange, Snapshot, directory_of, is_in_subtree
from vard_http._vardctl.output.console import CommandError, ExitCode, command_error
from vard_http._vardctl.output.objects import object_in
from vard_http._vardctl.session import V2
from vard_http.client import ClientError, CompareFailed, KeyNotFound, NodeExists, OutcomeUnknown, v3
from vard_http.client._error_texts import ErrorText
from vard_http.client._tree import Tree, TreeEntry, text_of
from vard_http.client.requests import raw
from vard_http.client.v3._paging import Pager
from vard_http.client.v3.keys import Page, commit, compare_mod_revision, put_operation
from vard_http.client.v3.messages import PERMISSION_DENIED, read_keys, rpc_call, to_base64

if TYPE_CHECKING:
    from vard_http._undo.plan import Past
    from vard_http.client.history import Change

_MAX_COMPLETIONS: Final = 2000

_OUTLINE_VALUE_BYTES: Final = 2048
"""An outline keeps this much of each value, which is more than a line can show."""

_MAX_OUTLINE_DEPTH: Final = 64
"""Slashes below this level are part of a name, because a key can have a million of them."""


class V3Keyspace(Keyspace):
    """Presents a flat set of keys, in which slashes are shown as directories."""

    name = "v3"

    @property
    def _client(self) -> v3.Client:
        return self._session.v3

    def normalize(self, key: str) -> str:
        return key

    def miss_hint(self, key: str) -> str:
        return v2_key_hint(self._session, key)

    def get(self, key: str, *, quorum: bool, sort: bool) -> KeyEvent:
        snapshot = Snapshot(self._client, quorum=quorum)
        for kv in snapshot.keys(KeyRange(_single_key(key))):
            return KeyEvent("get", _node(kv, self._ttls(quorum)), None, snapshot.revision)
        raise self._not_found(key, snapshot.revision)

    def get_prefix(self, prefix: str, *, quorum: bool) -> Iterator[KeyEvent]:
        snapshot = Snapshot(self._client, quorum=quorum)
        ttls = self._ttls(quorum)
        for kv in chain.from_iterable(self._pages_of_prefix(snapshot, prefix)):
            yield KeyEvent("get", _node(kv, ttls), None, snapshot.revision)

    def read_prefix(self, prefix: str, *, quorum: bool) -> Iterator[list[v3.KeyValue]]:
        return self._pages_of_prefix(Snapshot(self._client, quorum=quorum), prefix)

    def _pages_of_prefix(self, snapshot: Snapshot, prefix: str) -> Iterator[list[v3.KeyValue]]:
        pages = snapshot.pages(KeyRange.of_prefix(raw(prefix)))
        if (first := next(pages, None)) is None:
            raise self._not_found(prefix, snapshot.revision)
        yield first
        yield from pages

    def listing(self, key: str, *, recursive: bool, sort: bool, quorum: bool) -> KeyEvent:
        snapshot = Snapshot(self._client, quorum=quorum)
        ttls = self._ttls(quorum)
        nodes = [
            _directory_node(name) if kv is None else _node(kv, ttls)
            for name, kv in self._entries(snapshot, key, recursive=recursive, values=True)
        ]
        is_one_key = [node["key"] for node in nodes] == [key]
        node = nodes[0] if is_one_key else {**_directory_node(raw(key)), "nodes": nodes}
        return KeyEvent("get", node, None, snapshot.revision)

    def list_names(
        self, key: str, *, recursive: bool, sort: bool, quorum: bool, slash: bool
    ) -> Iterator[str]:
        """Yields the full names in a directory.

        Ends every directory with a slash, because a key can have the same name.
        """
        snapshot = Snapshot(self._client, quorum=quorum)
        entries = self._entries(snapshot, key, recursive=recursive, values=False)
        return (text_of(name) for name, _ in entries)

    def complete(self, incomplete: str) -> list[str]:
        children = islice(Snapshot(self._client).children(raw(incomplete)), _MAX_COMPLETIONS)
        return [text_of(name) for name, _ in children]

    def outline(self, key: str, *, values: bool, quorum: bool) -> Outline:
        root = raw(key)
        ttls = LeaseTtls(self._client)
        tree: Tree = {}
        parents: dict[bytes, bytes] = {}
        snapshot = Snapshot(self._client, quorum=quorum)
        for name, kv in self._entries(snapshot, key, recursive=True, values=values):
            assert kv is not None
            parent = root
            for path in _paths_down_to(name, root):
                tree.setdefault(path, TreeEntry(None))
                parents[path] = parent
                parent = path
            ttl = ttls.of(kv.lease) if quorum else None
            tree[name] = TreeEntry(kv.value[:_OUTLINE_VALUE_BYTES], ttl)
        return Outline(root, tree, parents)

    def scan(self, under: str, text: str, *, quorum: bool) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys and values that may contain `text`.

        Treats `under` as a plain prefix. The server searches if it can.
        """
        from vard_http._vardctl.apis.v3.search import candidates  # this is slow to import

        if quorum:
            kvs = candidates(self._session, raw(under), text)
        else:
            kvs = Snapshot(self._client, quorum=False).keys(KeyRange.of_prefix(raw(under)))
        return ((kv.key, kv.value) for kv in kvs)

    def with_objects(self, names: Iterator[str]) -> Iterator[tuple[str, str]]:
        from vard_http._vardctl.apis.v3.search import summaries  # this is slow to import

        return ((text_of(key), text) for key, text in summaries(self._session, map(raw, names)))

    def put(
        self, key: str, value: str, conditions: Conditions, *, ttl: int | None, lease: int = 0
    ) -> KeyEvent:
        name = _single_key(key)
        with self._lease_for_write(ttl, lease) as attached:
            fields = put_operation(name, value, attached)["request_put"]
            response, revision = self._write(key, conditions, "put", fields)
        previous = next(read_keys([response["prev_kv"]])) if "prev_kv" in response else None
        created = revision if previous is None else previous.created
        node = _node(v3.KeyValue(name, raw(value), attached, revision, created), self._ttls())
        action = _put_action(conditions)
        return KeyEvent(action, node, None if previous is None else _node(previous), revision)

    def append(self, directory: str, value: str, ttl: int | None) -> KeyEvent:
        raise needs_api(V2, "--in-order")

    def delete(
        self, key: str, scope: Scope, conditions: Conditions, *, directory: bool
    ) -> KeyEvent:
        if scope is not Scope.KEY:
            return self._delete_ranges(key, self._ranges_to_delete(key, scope, conditions))
        name = _single_key(key)
        response, revision = self._write(key, conditions, "delete_range", KeyRange(name).fields())
        if not int(response.get("deleted", 0)):
            raise self._not_found(key, revision)
        previous = next(read_keys(response.get("prev_kvs", ())), None)
        action = "delete" if conditions == Conditions() else "compareAndDelete"
        return _deletion(action, name, previous, revision)

    def preview_delete(
        self, key: str, scope: Scope, conditions: Conditions, *, directory: bool
    ) -> Iterator[bytes]:
        snapshot = Snapshot(self._client)
        found = False
        for key_range in self._ranges_to_delete(key, scope, conditions):
            for kv in snapshot.keys(key_range, values=conditions.value is not None):
                if not conditions.hold_for(kv.value, kv.revision):
                    raise self._unmet_condition(key, conditions, snapshot.revision)
                found = True
                yield kv.key
        if not found:
            raise self._not_found(key, snapshot.revision)

    def watch(
        self, key: str, scope: Scope, after_index: int, *, forever: bool
    ) -> Iterator[list[KeyEvent]]:
        root = _single_key(key) if scope is Scope.KEY else raw(key)
        watched, start = self._watched_prefix(root, scope)
        revision = (after_index if after_index > 0 else start) + 1
        is_prefix = scope is not Scope.KEY
        with self._client.watch(
            watched, prefix=is_prefix, revision=revision, previous=True
        ) as events:
            for batch in events._batches():
                yield [
                    _key_event(event, start)
                    for event in batch
                    if scope is not Scope.SUBTREE or is_in_subtree(event.kv.key, root)
                ]

    def read(self, key: str) -> KeyState:
        name = _single_key(key)
        return self.read_all([name])[name]

    def read_all(self, keys: Iterable[bytes]) -> dict[bytes, KeyState]:
        """Reads pages that start at the next wanted key, so all keys between must be readable."""
        wanted = sorted(keys)
        states = dict.fromkeys(wanted, KeyState())
        if not wanted:
            return states
        # Appending a zero byte gives the next key in byte order.
        pager = Pager(wanted[0], wanted[-1] + b"\0" if len(wanted) > 1 else b"")
        while pager.start is not None:
            pager.start = wanted[bisect_left(wanted, pager.start)]
            pager.revision = 0  # Each write compares its own key, so a compaction must not matter.
            with pager.shrinking():
                for kv in pager.accept(self._read_page(pager)):
                    if kv.key in states:
                        states[kv.key] = KeyState(kv.value, kv.revision, lease=kv.lease)
        return states

    def _read_page(self, pager: Pager) -> Page:
        try:
            return self._client.call(pager.next_call())
        except ClientError as error:
            if not ErrorText.SENT_TO_LEARNER.matches(error):
                raise
        # `diff` works on a standby too. A write compares the revision, so it stays safe.
        return self._client.call(pager.next_call(serializable=True))

    def compare_and_swap(self, key: str, expected: KeyState, value: bytes, ttl: int | None) -> int:
        with self._lease_for_write(ttl, expected.lease) as lease:
            return self._client.put(key, value, lease=lease, if_revision=expected.index)

    def compare_and_delete(self, key: str, expected: KeyState) -> None:
        delete = {"request_delete_range": KeyRange(raw(key)).fields()}
        self._client.call(commit([compare_mod_revision(key, expected.index)], [delete]))

    def changes(self, key: str, before: int | None) -> list[Change]:
        from vard_http._vardctl.apis.v3 import history

        return history.changes(self._client, _single_key(key), before)

    def past(self, key: str, moment: Moment, scope: Scope = Scope.KEY) -> Past:
        from vard_http._vardctl.apis.times import read_past_at
        from vard_http._vardctl.apis.v3 import history

        read = partial(history.past_of_subtree, self._client, raw(key), scope=scope)
        return read_past_at(self._client.call, 3, raw(key), moment, read)

    def _ttls(self, quorum: bool = True) -> LeaseTtls | None:
        """Returns a lookup for TTLs, if the output format shows them. Only a leader knows them."""
        is_shown = quorum and self._session.options.output != "simple"
        return LeaseTtls(self._client) if is_shown else None

    def _not_found(self, key: str, revision: int) -> CommandError:
        error = KeyNotFound(100, "Key not found", printable_path(raw(key)), revision)
        return command_error(ExitCode.SERVER_ERROR, f"{error}{self.miss_hint(key)}")

    def _entries(
        self, snapshot: Snapshot, key: str, *, recursive: bool, values: bool
    ) -> Iterator[tuple[bytes, v3.KeyValue | None]]:
        """Yields `key` and the names below it, with None for directories unless `recursive`."""
        root = raw(key)
        found = False
        for key_range in snapshot.subtree_ranges(root):
            entries: Iterator[tuple[bytes, v3.KeyValue | None]]
            if key_range.end and not recursive:
                entries = snapshot.children(directory_of(root), values=values)
            else:
                entries = ((kv.key, kv) for kv in snapshot.keys(key_range, values=values))
            for entry in entries:
                found = True
                yield entry
        if root and not found:
            raise self._not_found(key, snapshot.revision)

    def _watched_prefix(self, root: bytes, scope: Scope) -> tuple[bytes, int]:
        """Returns the key or prefix to watch, and the current revision.

        A subtree is two ranges, but one watch keeps events in order, so the prefix `root` is
        watched. A user who may read only what is below `root` watches that.
        """
        key_range = KeyRange(root) if scope is Scope.KEY else KeyRange.of_prefix(root)
        try:
            call = rpc_call("kv/range", {**key_range.fields(), "count_only": True})
            return root, int(self._client.call(call)["header"]["revision"])
        except v3.Refused as error:
            if error.code != PERMISSION_DENIED or scope is not Scope.SUBTREE:
                raise
        return self._watched_prefix(directory_of(root), Scope.PREFIX)

    @contextmanager
    def _lease_for_write(self, ttl: int | None, lease: int) -> Iterator[int]:
        """Yields `lease`, or with a `ttl` a new lease, which is revoked if the write fails."""
        if ttl is None:
            yield lease
            return
        granted = self._client.grant(ttl)
        try:
            yield granted
        except OutcomeUnknown:
            raise  # the key may be attached to the lease
        except ClientError, CommandError:
            with suppress(ClientError):
                self._client.revoke(granted)
            raise

    def _write(
        self, key: str, conditions: Conditions, operation: str, fields: Mapping[str, Any]
    ) -> tuple[Mapping[str, Any], int]:
        """Applies an operation on one key, and returns its response and the revision."""

        def send(*, prev_kv: bool) -> Mapping[str, Any]:
            request = {f"request_{operation}": {**fields, "prev_kv": prev_kv}}
            message = {"compare": _comparisons(raw(key), conditions), "success": [request]}
            return self._client.call(rpc_call("kv/txn", message, repeatable=False))

        try:
            response = send(prev_kv=True)
        except v3.Refused as error:
            if error.code != PERMISSION_DENIED:
                raise
            response = send(prev_kv=False)  # the user may be allowed to write but not to read
        revision = int(response["header"]["revision"])
        if not response.get("succeeded"):
            raise self._unmet_condition(key, conditions, revision)
        return response["responses"][0][f"response_{operation}"], revision

    def _unmet_condition(self, key: str, conditions: Conditions, revision: int) -> Exception:
        name = printable_path(raw(key))
        if conditions.exists is False:
            return NodeExists(105, "Key already exists", name, revision)
        if self._client.get(key, revision=revision) is None:
            return self._not_found(key, revision)
        return CompareFailed(101, "Compare failed", name, revision)

    def _ranges_to_delete(self, key: str, scope: Scope, conditions: Conditions) -> list[KeyRange]:
        if scope is Scope.KEY:
            return [KeyRange(_single_key(key))]
        if conditions != Conditions():
            reason = "--with-value and --with-index apply to a single key"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        root = raw(key)
        if scope is Scope.PREFIX:
            return [KeyRange.of_prefix(root)]
        if root in (b"", b"/"):
            # As in v2, `rm -r /$NAME` with an empty variable must not delete everything.
            reason = (
                f"-r does not delete the root; use --v3 --prefix '{key}' to delete all these keys"
            )
            raise command_error(ExitCode.SERVER_ERROR, reason)
        return Snapshot(self._client).subtree_ranges(root)

    def _delete_ranges(self, key: str, ranges: Sequence[KeyRange]) -> KeyEvent:
        deletions = [{"request_delete_range": key_range.fields()} for key_range in ranges]
        response = self._client.call(rpc_call("kv/txn", {"success": deletions}, repeatable=False))
        revision = int(response["header"]["revision"])
        results = (each["response_delete_range"] for each in response["responses"])
        count = sum(int(result.get("deleted", 0)) for result in results)
        if not count:
            raise self._not_found(key, revision)
        node = {**_directory_node(raw(key)), "modifiedIndex": revision, "deleted": count}
        return KeyEvent("delete", node, None, revision)


def _single_key(key: str) -> bytes:
    if not key:
        raise command_error(ExitCode.BAD_ARGUMENTS, "key required")
    return raw(key)


def _comparisons(key: bytes, conditions: Conditions) -> list[dict[str, Any]]:
    comparisons = []
    if conditions.value is not None:
        value = to_base64(raw(conditions.value))
        comparisons.append({"key": to_base64(key), "target": "VALUE", "value": value})
    if conditions.modified_index is not None:
        comparisons.append(compare_mod_revision(key, conditions.modified_index))
    if conditions.exists is not None:
        result = "GREATER" if conditions.exists else "EQUAL"
        comparisons.append({**compare_mod_revision(key, 0), "result": result})
    return comparisons


def _put_action(conditions: Conditions) -> str:
    """Returns the name that v2 has for a write with these conditions."""
    if conditions.exists is not None:
        return "update" if conditions.exists else "create"
    return "set" if conditions == Conditions() else "compareAndSwap"


def _node(kv: v3.KeyValue, ttls: LeaseTtls | None = None) -> Node:
    node: Node = {
        "key": kv.name,
        "value": kv.text,
        "createdIndex": kv.created,
        "modifiedIndex": kv.revision,
    }
    if stored := object_in(kv.value):
        node["object"] = stored.summary
    if kv.lease:
        node["lease"] = format_lease(kv.lease)
        if ttls is not None:
            node["ttl"] = ttls.of(kv.lease) or 0
    return node


def _key_event(event: v3.Event, index: int) -> KeyEvent:
    kv = event.kv
    previous = None if event.previous is None else _node(event.previous)
    if event.deleted:
        node = _deletion("delete", kv.key, event.previous, kv.revision).node
        return KeyEvent("delete", node, previous, index)
    return KeyEvent("set", _node(kv), previous, index)


def _directory_node(name: bytes) -> Node:
    return {"key": text_of(name), "dir": True}


def _deletion(action: str, key: bytes, previous: v3.KeyValue | None, revision: int) -> KeyEvent:
    node = {
        "key": text_of(key),
        "createdIndex": 0 if previous is None else previous.created,
        "modifiedIndex": revision,
    }
    return KeyEvent(action, node, None if previous is None else _node(previous), revision)


def _paths_down_to(key: bytes, root: bytes) -> Iterator[bytes]:
    """Yields the directories between `root` and `key`, each with its slash, and then `key`."""
    end = len(directory_of(root))
    for _ in range(_MAX_OUTLINE_DEPTH):
        end = key.find(b"/", end) + 1
        if end in (0, len(key)):
            break
        yield key[:end]
    if key != root:
        yield key
