"""`Keyspace` with the v2 API, sending the same requests as etcdctl.

The history is imported on first use, so that `get` starts sooner.
"""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

from vard_http._util.escapes import one_line
from vard_http._vardctl.api import needs_api
from vard_http._vardctl.apis.events import KeyEvent, Node
from vard_http._vardctl.apis.hints import v3_key_hint
from vard_http._vardctl.apis.keyspace import (
    Conditions,
    Keyspace,
    KeyState,
    Moment,
    Outline,
    Scope,
)
from vard_http._vardctl.apis.recent_writes import QUERY_TIMEOUT_SECONDS, v3_history_hint
from vard_http._vardctl.apis.v2.watching import watch_events
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo_error,
    explain,
    from_client_error,
)
from vard_http._vardctl.session import V3, Session
from vard_http.client import (
    ApiError,
    ClientError,
    CompareFailed,
    DirectoryNotEmpty,
    KeyNotFound,
    NotFile,
    Response,
    Result,
    RootReadOnly,
    keys,
)
from vard_http.client._tree import REPLACEMENT_CHARACTER, path_of, text_of, tree_of
from vard_http.client.model import raise_for_status
from vard_http.client.requests import Call, raw
from vard_http.client.v3 import KeyValue

if TYPE_CHECKING:
    from vard_http._undo.plan import Past
    from vard_http._vardctl.apis.subtree import Subtree
    from vard_http.client.history import Change


class EmptyResponse(CommandError):
    """The response has no body."""


@contextmanager
def hinting_at_v3(session: Session, key: str) -> Iterator[None]:
    """Adds a hint to the error for a missing key, or for a server without v2, if v3 has the key."""
    try:
        yield
    except (KeyNotFound, ApiError) as error:
        if isinstance(error, ApiError) and error.status != HTTPStatus.NOT_FOUND:
            raise
        hint = v3_key_hint(session, key)
        reason = f"{one_line(str(error))}{hint}" if hint else explain(error)
        raise command_error(ExitCode.SERVER_ERROR, reason) from error


class V2Keyspace(Keyspace):
    """Presents a tree of directories and keys, in which each node can have a TTL."""

    name = "v2"

    def normalize(self, key: str) -> str:
        """Resolves `.`, `..` and repeated slashes, as Go's `path.Clean` does."""
        return text_of(path_of(key))

    def miss_hint(self, key: str) -> str:
        return v3_key_hint(self._session, key)

    def history_hint(self, key: str, since: Moment) -> str:
        return v3_history_hint(self._session, key, since)

    def get(self, key: str, *, quorum: bool, sort: bool) -> KeyEvent:
        event = self.listing(key, recursive=False, sort=sort, quorum=quorum)
        if event.node.get("dir"):
            reason = f"{one_line(event.node.get('key', ''))}: is a directory"
            raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
        return event

    def get_prefix(self, prefix: str, *, quorum: bool) -> Iterator[KeyEvent]:
        raise needs_api(V3, "--prefix")

    def read_prefix(self, prefix: str, *, quorum: bool) -> Iterator[list[KeyValue]]:
        raise needs_api(V3, "--prefix")

    def listing(self, key: str, *, recursive: bool, sort: bool, quorum: bool) -> KeyEvent:
        call = keys.get(self.path_for(key), recursive=recursive, sorted=sort, quorum=quorum)
        return self.send(key, call)

    def list_names(
        self, key: str, *, recursive: bool, sort: bool, quorum: bool, slash: bool
    ) -> Iterator[str]:
        node = self.listing(key, recursive=recursive, sort=sort, quorum=quorum).node
        return _names_below(node, slash) if node.get("dir") else iter([node["key"]])

    def complete(self, incomplete: str) -> list[str]:
        prefix = "/" + incomplete.lstrip("/")
        directory = prefix.rpartition("/")[0] + "/"
        nodes = self._session.client.get(directory, sorted=True, quorum=False).node.nodes
        names = (f"{node.key}/" if node.dir else node.key for node in nodes)
        matches = [name for name in names if name.startswith(prefix)]
        with_leading_slash = not incomplete or incomplete.startswith("/")
        return matches if with_leading_slash else [name[1:] for name in matches]

    def outline(self, key: str, *, values: bool, quorum: bool) -> Outline:
        root = path_of(key)
        with hinting_at_v3(self._session, key):
            result = self._session.client.get(self.path_for(key), recursive=True, quorum=quorum)
        return Outline(root, tree_of(result.node))

    def with_objects(self, names: Iterator[str]) -> Iterator[tuple[str, str]]:
        raise needs_api(V3, "-l")

    def scan(self, under: str, text: str, *, quorum: bool) -> Iterator[tuple[bytes, bytes]]:
        result = self._session.client.get(self.path_for(under), recursive=True, quorum=quorum)
        for path, entry in sorted(tree_of(result.node).items()):
            if entry.value is not None:
                yield path, entry.value

    def put(
        self, key: str, value: str, conditions: Conditions, *, ttl: int | None, lease: int = 0
    ) -> KeyEvent:
        _check_comparable(conditions)
        if lease:
            raise needs_api(V3, "--lease")
        call = keys.set(
            self.path_for(key),
            value,
            ttl=ttl,
            prev_value=conditions.value,
            prev_index=conditions.modified_index,
            prev_exist=conditions.exists,
        )
        return self.send(key, call)

    def append(self, directory: str, value: str, ttl: int | None) -> KeyEvent:
        return self.send(directory, keys.create_in_order(self.path_for(directory), value, ttl=ttl))

    def delete(
        self, key: str, scope: Scope, conditions: Conditions, *, directory: bool
    ) -> KeyEvent:
        _check_comparable(conditions)
        call = keys.delete(
            self.path_for(key),
            recursive=_is_recursive(scope),
            dir=directory,
            prev_value=conditions.value,
            prev_index=conditions.modified_index,
        )
        return self.send(key, call)

    def preview_delete(
        self, key: str, scope: Scope, conditions: Conditions, *, directory: bool
    ) -> Iterator[bytes]:
        from vard_http._vardctl.apis.subtree import read_subtree  # this is slow to import

        _check_comparable(conditions)
        recursive = _is_recursive(scope)
        root = path_of(key)
        with self._errors_of_etcdctl(key):
            subtree = read_subtree(self._session.cluster, root)
            _check_deletable(subtree, root, conditions, recursive=recursive, directory=directory)
        for path, entry in sorted(subtree.tree.items()):
            yield path + b"/" if entry.value is None else path
        if subtree.inexact_reason and subtree.tree[root].value is None:
            echo_error(
                "Hidden keys, whose names start with _, would be deleted too. They are not listed,"
                f" because {subtree.inexact_reason}"
            )

    def watch(
        self, key: str, scope: Scope, after_index: int, *, forever: bool
    ) -> Iterator[list[KeyEvent]]:
        recursive = _is_recursive(scope)
        if (hint := self.miss_hint(key)) and self._has_nothing_at(key):
            echo_error(f"There are no keys here in v2{hint}")
        with self._errors_of_etcdctl(key):
            events = watch_events(
                self._session,
                self.path_for(key),
                recursive=recursive,
                after_index=after_index,
                forever=forever,
            )
            # The garbage collector might close it in the client's thread, which would deadlock.
            with closing(events):
                yield from ([event] for event in events)

    def _has_nothing_at(self, key: str) -> bool:
        try:
            node = self._session.client.get(self.path_for(key), quorum=False).node
        except ClientError as error:
            return isinstance(error, KeyNotFound)
        return node.dir and not node.nodes

    def read(self, key: str) -> KeyState:
        read_at = time.monotonic()
        try:
            node = self._session.client.get(self.normalize(key), quorum=True).node
        except KeyNotFound:
            return KeyState()
        if node.dir:
            return KeyState(None, node.modified_index, node.ttl, read_at, is_directory=True)
        value = raw(node.value or "")
        is_exact = REPLACEMENT_CHARACTER not in value
        return KeyState(value, node.modified_index, node.ttl, read_at, is_exact=is_exact)

    def compare_and_swap(self, key: str, expected: KeyState, value: bytes, ttl: int | None) -> int:
        result = self._session.client.set(
            self.normalize(key),
            text_of(value),
            ttl=ttl or _remaining_ttl(expected),
            prev_index=expected.index or None,
            prev_exist=None if expected.index else False,
        )
        return result.node.modified_index

    def compare_and_delete(self, key: str, expected: KeyState) -> None:
        self._session.client.delete(self.normalize(key), prev_index=expected.index)

    def changes(self, key: str, before: int | None) -> list[Change]:
        from vard_http.client import history

        return self._session.client.call(history.changes(self.path_for(key), before=before))

    def past(self, key: str, moment: Moment, scope: Scope = Scope.KEY) -> Past:
        from vard_http._vardctl.apis.times import read_past_at

        if scope is Scope.PREFIX:
            raise needs_api(V3, "--prefix")
        path = self.normalize(key)
        read = partial(self._read_past, path)
        return read_past_at(self._session.client.call, 2, raw(path), moment, read)

    def _read_past(self, path: str, moment: Moment) -> Past:
        from vard_http.client import history

        call = history.past(
            path, revision=moment.revision, at=moment.at, partial=True, until=moment.until
        )
        return self._session.client.call(replace(call, timeout=QUERY_TIMEOUT_SECONDS))

    def path_for(self, key: str) -> str:
        """Normalizes a key, but keeps the final slash that a permission such as /shop/* needs."""
        return self.normalize(key).rstrip("/") + "/" if key.endswith("/") else self.normalize(key)

    def _exchange(self, call: Call[Result]) -> Response:
        """Returns the raw response, whose JSON is needed to print the same fields as etcdctl."""

        def checked(response: Response) -> Response:
            raise_for_status(response)
            return response

        unparsed = Call(call.request, checked, optional_quorum=call.optional_quorum)
        return self._session.cluster.call(unparsed)

    def send(self, key: str, call: Call[Result]) -> KeyEvent:
        """Sends a request about `key` and returns the event. Raises CommandError."""
        with self._errors_of_etcdctl(key):
            response = self._exchange(call)
            if not response.body.strip():
                raise EmptyResponse(ExitCode.SERVER_ERROR, "Error:  the response is empty")
            return KeyEvent.from_response(response)

    @contextmanager
    def _errors_of_etcdctl(self, key: str) -> Iterator[None]:
        """Turns a ClientError into a CommandError with status 4, even if no member responds."""
        try:
            with hinting_at_v3(self._session, key):
                yield
        except ClientError as error:
            raise from_client_error(error, unavailable_status=ExitCode.SERVER_ERROR) from error


def _check_comparable(conditions: Conditions) -> None:
    if conditions.value == "":
        reason = "v2 cannot compare with an empty value, so nothing was changed; compare the index"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)


def _check_deletable(
    subtree: Subtree, root: bytes, conditions: Conditions, *, recursive: bool, directory: bool
) -> None:
    """Raises the error with which the server would refuse to delete `root`."""
    name, index = text_of(root), subtree.index
    if root == b"/":
        if conditions != Conditions():
            raise NotFile(102, "Not a file", name, index)
        raise RootReadOnly(107, "Root is read only", name, index)
    if (entry := subtree.tree.get(root)) is None:  # It is due to expire.
        raise KeyNotFound(100, "Key not found", name, index)
    if entry.value is None:
        if conditions != Conditions() or not (recursive or directory):
            raise NotFile(102, "Not a file", name, index)
        if len(subtree.tree) > 1 and not recursive:
            raise DirectoryNotEmpty(108, "Directory not empty", name, index)
    elif not conditions.hold_for(entry.value, entry.modified):
        raise CompareFailed(101, "Compare failed", name, index)


def _is_recursive(scope: Scope) -> bool:
    if scope is Scope.PREFIX:
        raise needs_api(V3, "--prefix")
    return scope is Scope.SUBTREE


def _names_below(directory: Node, slash: bool) -> Iterator[str]:
    for node in directory.get("nodes") or ():
        yield node["key"] + ("/" if slash and node.get("dir") else "")
        yield from _names_below(node, slash)


def _remaining_ttl(state: KeyState) -> int | None:
    """Returns the TTL that is left now. A write without a TTL would make the key permanent."""
    if state.ttl is None:
        return None
    return max(1, round(state.ttl - (time.monotonic() - state.read_at)))
