"""Answers about keys: what was done or seen, and etcdctl's three forms of showing it."""

import json
from dataclasses import dataclass
from typing import Any

from vard_http.client import ClientError, Result
from vard_http.client.model import raise_refusal
from vard_http.client.requests import Call
from vard_http.ctl.console import Exit, Failed, complain, failed, failure_of, say
from vard_http.ctl.session import Session

Node = dict[str, Any]
"""A node as in the server's JSON."""

# Go escapes what could end a script in HTML, and the line ends that JavaScript knows beside ours.
_ESCAPES = str.maketrans({one: f"\\u{ord(one):04x}" for one in "<>&\u2028\u2029"})


@dataclass(frozen=True)
class KeyEvent:
    """What was done to a key, or seen of one; `index` is the X-Etcd-Index of the answer."""

    action: str
    node: Node
    prev_node: Node | None
    index: int


class Nothing(Failed):
    """The answer is empty, as when the server ends a watch without an event."""


def ask(session: Session, call: Call[Result]) -> KeyEvent:
    """What the cluster answers. Raises Failed, with status 4 as etcdctl has it without answer."""
    try:
        response = session.cluster.call(Call(call.request, lambda response: response))
        raise_refusal(response)
        if not response.body.strip():
            raise Nothing(Exit.SERVER_ERROR, "Error:  the answer is empty")
        body, index = response.json(), response.number("x-etcd-index")
        return KeyEvent(body["action"], body["node"], body.get("prevNode"), index)
    except ClientError as error:
        raise failure_of(error, unreached=Exit.SERVER_ERROR) from error
    except (KeyError, TypeError, AttributeError) as error:
        raise failed(Exit.SERVER_ERROR, f"not an event: {response.body[:200]!r}") from error


def show(session: Session, event: KeyEvent) -> None:
    """What was done to a key, or what it is, on standard output.

    A directory has no value, which is all that the simple form shows.
    """
    form, node = session.options.output, event.node
    if form == "simple":
        if not node.get("dir"):
            is_deleted = event.action == "delete"
            say(f"PrevNode.Value: {_value(event.prev_node or {})}" if is_deleted else _value(node))
    elif form == "extended":
        say(f"Key: {node.get('key', '')}")
        say(f"Created-Index: {node.get('createdIndex', 0)}")
        say(f"Modified-Index: {node.get('modifiedIndex', 0)}")
        if event.prev_node is not None:
            say(f"PrevNode.Value: {_value(event.prev_node)}")
        say(f"TTL: {node.get('ttl', 0)}")
        say(f"Index: {event.index}")
        if event.action != "delete":
            say(f"\n{_value(node)}")
    elif form == "json":
        prev_node = None if event.prev_node is None else _shown(event.prev_node)
        whole = {"action": event.action, "node": _shown(node), "prevNode": prev_node}
        text = json.dumps(whole, ensure_ascii=False, separators=(",", ":"))
        say(text.translate(_ESCAPES))
    else:
        complain(f"Unsupported output format: {form}")


def _shown(node: Node) -> Node:
    """The fields in etcdctl's order; it leaves out three of them where they are empty."""
    nodes = node.get("nodes")
    return {
        "key": node.get("key", ""),
        **({"dir": True} if node.get("dir") else {}),
        "value": _value(node),
        "nodes": None if nodes is None else [_shown(each) for each in nodes],
        "createdIndex": node.get("createdIndex", 0),
        "modifiedIndex": node.get("modifiedIndex", 0),
        **({"expiration": node["expiration"]} if node.get("expiration") else {}),
        **({"ttl": node["ttl"]} if node.get("ttl") else {}),
    }


def _value(node: Node) -> str:
    return node.get("value") or ""
