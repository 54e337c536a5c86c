"""Prints the result of a request for a key in etcdctl's three output formats.

The formats are simple, extended and json. Results of the v3 API are printed in the same way.
"""

import json  # -o json reproduces the output of Go's encoder
import sys
from dataclasses import dataclass
from typing import Any, Final, Self

from vard_http._command_line.json_output import is_only_json
from vard_http._util.escapes import one_line
from vard_http._util.formatting import printable_path
from vard_http._vardctl.output.console import echo, echo_json
from vard_http._vardctl.output.formatting import encode_field
from vard_http._vardctl.output.objects import binary_object_notice
from vard_http._vardctl.session import Session
from vard_http.client import Response
from vard_http.client.requests import raw

Node = dict[str, Any]
"""Holds a node with the fields of v2's JSON. In v3 it may also have `lease`, a Kubernetes
`object`, and after the deletion of a range the number of `deleted` keys. Bytes that are not UTF-8
are surrogates."""

# Go's encoder escapes the characters that are special in HTML, and JavaScript's line separators.
_GO_JSON_ESCAPES: Final = str.maketrans({char: f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"})


@dataclass(slots=True)
class KeyEvent:
    """Holds a result. `index` is the X-Etcd-Index header in v2, and the store's revision in v3."""

    action: str
    node: Node
    prev_node: Node | None
    index: int

    @classmethod
    def from_response(cls, response: Response) -> Self:
        """Parses a response of v2. Raises ClientError."""
        index = response.number("x-etcd-index")
        return response.read(
            lambda body: cls(body["action"], body["node"], body.get("prevNode"), index)
        )


def print_event(session: Session, event: KeyEvent) -> None:
    """Prints an event in the format that `--output` selects."""
    output_format = session.options.output
    if output_format == "simple":
        _print_simple(event)
    elif output_format == "extended":
        _print_extended(event)
    else:
        _print_json(event)


def _print_simple(event: KeyEvent) -> None:
    if not event.node.get("dir"):  # This format shows only values, and a directory has none.
        echo(simple_line(event))


def simple_line(event: KeyEvent) -> str:
    """Returns the event of a key in the simple format."""
    if event.action == "delete":
        return f"PrevNode.Value: {shown_value(event.prev_node or {})}"
    return shown_value(event.node)


def _print_extended(event: KeyEvent) -> None:
    node = event.node
    echo(f"Key: {one_line(node.get('key', ''))}")
    echo(f"Created-Index: {node.get('createdIndex', 0)}")
    echo(f"Modified-Index: {node.get('modifiedIndex', 0)}")
    if event.prev_node is not None:
        echo(f"PrevNode.Value: {shown_value(event.prev_node)}")
    echo(f"TTL: {node.get('ttl', 0)}")
    if "lease" in node:
        echo(f"Lease: {node['lease']}")
    if "object" in node:
        echo(f"Object: {printable_path(raw(node['object']))}")
    echo(f"Index: {event.index}")
    if event.action != "delete":
        echo(f"\n{shown_value(node)}")


def _print_json(event: KeyEvent) -> None:
    prev_node = None if event.prev_node is None else _etcdctl_node(event.prev_node)
    document = {"action": event.action, "node": _etcdctl_node(event.node), "prevNode": prev_node}
    if is_only_json():
        echo_json(document)
        return
    text = json.dumps(document, ensure_ascii=False, separators=(",", ":"))
    echo(text.translate(_GO_JSON_ESCAPES))


def _etcdctl_node(node: Node) -> Node:
    """Returns the fields in etcdctl's order. It omits `dir` and the last fields if empty."""
    children = node.get("nodes")
    result: Node = encode_field("key", raw(node.get("key", "")))
    if node.get("dir"):
        result["dir"] = True
    result |= encode_field("value", raw(_node_value(node)))
    result["nodes"] = None if children is None else [_etcdctl_node(child) for child in children]
    result["createdIndex"] = node.get("createdIndex", 0)
    result["modifiedIndex"] = node.get("modifiedIndex", 0)
    for field in ("expiration", "ttl", "lease", "object", "deleted"):
        if node.get(field):
            result[field] = node[field]
    return result


def shown_value(node: Node) -> str:
    """Returns a node's value. A terminal gets the name of a binary Kubernetes object instead."""
    value = _node_value(node)
    if "object" in node and sys.stdout.isatty():
        return binary_object_notice(raw(value)) or value
    return value


def _node_value(node: Node) -> str:
    return node.get("value") or ""
