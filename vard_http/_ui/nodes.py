"""Renders v2 nodes for the web UI, as text or in base64.

v2's own JSON replaces bytes that are not UTF-8, so the page asks for base64. A response says
`"base64": true` if it has that form.
"""

import base64
from typing import Final

import msgspec

from vard_http._api.v2.form import Form
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine.v2 import Event, Node, json_string
from vard_http._statemachine.v2.event import render_expiry
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

_NODE: Final = b'{"key":%b,%b%b,"modifiedIndex":%d,"createdIndex":%d}'


class NodeFormat(msgspec.Struct, frozen=True):
    """Says how keys and values are written. Values are cut to `max_value_bytes`, if it is set."""

    is_base64: bool
    max_value_bytes: int | None = None

    @property
    def marker(self) -> dict[str, bool]:
        """Returns the field that tells the page of this format."""
        return {"base64": True} if self.is_base64 else {}

    def node(self, key: bytes, node: Node, now: int, count: int = 0) -> msgspec.Raw:
        """Renders a key, or a directory with `count` children."""
        if node.value is None:
            details = b'"dir":true,"count":%d' % count
        else:
            value = self._string(node.value[: self.max_value_bytes])
            details = b'"value":%b,"bytes":%d' % (value, len(node.value))
        expiry = render_expiry(node.expires, now) if node.expires else b""
        fields = (self._string(key), details, expiry, node.modified, node.created)
        return msgspec.Raw(_NODE % fields)

    def event(self, event: Event) -> msgspec.Raw:
        """Renders an event with the fields that a v2 watch has. In base64, it has its time too."""
        if not self.is_base64:
            return msgspec.Raw(event.to_json())
        key = event.path.removeprefix(KEYS_PREFIX)
        at = event.now // NANOSECONDS_PER_MILLISECOND
        fields: dict[str, object] = {"action": event.action, "at": at}
        if event.node is None:
            removed = {"key": key, "dir": event.removes_directory, "modifiedIndex": event.index}
            fields["node"] = removed
        else:
            fields["node"] = self.node(key, event.node, event.now)
        if event.prev is not None:
            fields["prevNode"] = self.node(key, event.prev, event.now)
        return msgspec.Raw(msgspec.json.encode(fields))

    def _string(self, raw: bytes) -> bytes:
        return b'"%b"' % base64.b64encode(raw) if self.is_base64 else json_string(raw)


def requested_format(form: Form, max_value_bytes: int | None = None) -> NodeFormat:
    """Returns the format that a request's parameter `base64` selects."""
    return NodeFormat(b"base64" in form.values, max_value_bytes)
