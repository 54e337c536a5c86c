"""Defines the result of a v2 operation and renders it as JSON (v2 contract 6).

The JSON is built from byte templates because it must match etcd's output exactly.
"""

from typing import Final

import msgspec

from vard_http._gocompat.encoding import KEYS_PREFIX, escape, rfc3339
from vard_http._statemachine.v2.tree import Node
from vard_http._statemachine.v2.ttl import remaining_seconds

GET: Final = "get"
SET: Final = "set"
CREATE: Final = "create"
UPDATE: Final = "update"
DELETE: Final = "delete"
COMPARE_AND_SWAP: Final = "compareAndSwap"
COMPARE_AND_DELETE: Final = "compareAndDelete"
EXPIRE: Final = "expire"

_BRIEF_ACTIONS: Final = frozenset({SET, CREATE, UPDATE, COMPARE_AND_SWAP})
"""With noValueOnSuccess, the response to these actions contains only the action."""

_FILE: Final = b'{"key":"%b","value":"%b","modifiedIndex":%d,"createdIndex":%d}'
_FILE_EVENT: Final = b'{"action":"%b","node":' + _FILE + b"}\n"
_OVERWRITE_EVENT: Final = b'{"action":"%b","node":' + _FILE + b',"prevNode":' + _FILE + b"}\n"


class Event(msgspec.Struct, gc=False):
    """The result of one operation. The client and all watchers receive the same object.

    `path` is the internal path (`/1/foo`). `index` is the etcd index after the operation, which the
    response carries as X-Etcd-Index. `node` is the new state, or None if the key was removed, and
    `prev` is the old state. `now` is the time of the operation in nanoseconds; the rendered `ttl`
    is relative to it. Watchers are not notified of a `refresh`.
    """

    action: str
    path: bytes
    index: int
    node: Node | None
    prev: Node | None
    now: int
    refresh: bool = False

    @property
    def is_new(self) -> bool:
        """Returns whether the response has the status 201 Created."""
        return self.action == CREATE or (self.action == SET and self.prev is None)

    @property
    def removes_directory(self) -> bool:
        """Returns whether the operation removed a directory and its descendants."""
        return self.node is None and self.prev is not None and self.prev.value is None

    def to_brief_json(self) -> bytes:
        """Returns the response body for a request with noValueOnSuccess."""
        if self.action in _BRIEF_ACTIONS:
            return b'{"action":"%b"}\n' % self.action.encode()
        return self.to_json()

    def to_json(self) -> bytes:
        """Returns the response body with its trailing newline."""
        key = escape(self.path.removeprefix(KEYS_PREFIX))
        prev = self.prev
        action = self.action.encode()
        if (new := self.node) is not None:
            # Fast paths: an event of files without a TTL needs only one template.
            if new.value is not None and not new.expires:
                if prev is None:
                    return _FILE_EVENT % (action, key, escape(new.value), new.modified, new.created)
                if prev.value is not None and not prev.expires:
                    return _OVERWRITE_EVENT % (
                        action,
                        key,
                        escape(new.value),
                        new.modified,
                        new.created,
                        key,
                        escape(prev.value),
                        prev.modified,
                        prev.created,
                    )
            node = render_node(key, new, self.now)
        else:
            # A removed node is shown without its value and TTL.
            assert prev is not None
            dir_field = b'"dir":true,' if prev.value is None else b""
            fields = (key, dir_field, self.index, prev.created)
            node = b'{"key":"%b",%b"modifiedIndex":%d,"createdIndex":%d}' % fields
        if prev is None:
            return b'{"action":"%b","node":%b}\n' % (action, node)
        before = render_node(key, prev, self.now)
        return b'{"action":"%b","node":%b,"prevNode":%b}\n' % (action, node, before)


def render_node(key: bytes, node: Node, now: int) -> bytes:
    """Renders one node without its children as a JSON object. `key` must already be escaped."""
    if node.value is None:
        return render_directory_start(key, node, now) + render_directory_end(node)
    return b'{"key":"%b","value":"%b"%b,"modifiedIndex":%d,"createdIndex":%d}' % (
        key,
        escape(node.value),
        render_expiry(node.expires, now) if node.expires else b"",
        node.modified,
        node.created,
    )


def render_directory_start(key: bytes, node: Node, now: int) -> bytes:
    """Renders the part of a directory's object that precedes `nodes`. The root has no key."""
    key_field = b'"key":"%b",' % key if key else b""
    return b'{%b"dir":true%b' % (
        key_field,
        render_expiry(node.expires, now) if node.expires else b"",
    )


def render_directory_end(node: Node) -> bytes:
    """Renders the part of a directory's object that follows `nodes`. An index of 0 is omitted."""
    modified = b',"modifiedIndex":%d' % node.modified if node.modified else b""
    created = b',"createdIndex":%d' % node.created if node.created else b""
    return b"%b%b}" % (modified, created)


def render_expiry(expires: int, now: int) -> bytes:
    """Renders the field `expiration` and, unless it is 0, the field `ttl`."""
    if seconds := remaining_seconds(expires, now):
        return b',"expiration":"%b","ttl":%d' % (rfc3339(expires), seconds)
    return b',"expiration":"%b"' % rfc3339(expires)
