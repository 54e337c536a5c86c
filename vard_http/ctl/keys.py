"""etcdctl's commands for keys and directories, and its three forms of showing their answers."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import click

from vard_http.client import ClientError, Result, keys
from vard_http.client.model import raise_for_status
from vard_http.client.requests import Call
from vard_http.ctl.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    from_client_error,
)
from vard_http.ctl.options import first_key, go_command, value_of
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


class EmptyResponse(CommandError):
    """The answer is empty, as when the server ends a watch without an event."""


def send_key_request(session: Session, call: Call[Result]) -> KeyEvent:
    """What the cluster answers. Raises Failed, with status 4 as etcdctl has it without answer."""
    try:
        response = session.cluster.call(Call(call.request, lambda response: response))
        raise_for_status(response)
        if not response.body.strip():
            raise EmptyResponse(ExitCode.SERVER_ERROR, "Error:  the answer is empty")
        body, index = response.json(), response.number("x-etcd-index")
        return KeyEvent(body["action"], body["node"], body.get("prevNode"), index)
    except ClientError as error:
        raise from_client_error(error, unavailable_status=ExitCode.SERVER_ERROR) from error
    except (KeyError, TypeError, AttributeError) as error:
        raise command_error(
            ExitCode.SERVER_ERROR, f"not an event: {response.body[:200]!r}"
        ) from error


def print_event(session: Session, event: KeyEvent) -> None:
    """What was done to a key, or what it is, on standard output.

    A directory has no value, which is all that the simple form shows.
    """
    form, node = session.options.output, event.node
    if form == "simple":
        if not node.get("dir"):
            is_deleted = event.action == "delete"
            echo(f"PrevNode.Value: {_value(event.prev_node or {})}" if is_deleted else _value(node))
    elif form == "extended":
        echo(f"Key: {node.get('key', '')}")
        echo(f"Created-Index: {node.get('createdIndex', 0)}")
        echo(f"Modified-Index: {node.get('modifiedIndex', 0)}")
        if event.prev_node is not None:
            echo(f"PrevNode.Value: {_value(event.prev_node)}")
        echo(f"TTL: {node.get('ttl', 0)}")
        echo(f"Index: {event.index}")
        if event.action != "delete":
            echo(f"\n{_value(node)}")
    elif form == "json":
        prev_node = None if event.prev_node is None else _shown(event.prev_node)
        whole = {"action": event.action, "node": _shown(node), "prevNode": prev_node}
        text = json.dumps(whole, ensure_ascii=False, separators=(",", ":"))
        echo(text.translate(_ESCAPES))
    else:
        echo_error(f"Unsupported output format: {form}")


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


@go_command("get KEY", first_key, "key")
def get(session: Session, sort: bool, quorum: bool, key: str) -> None:
    """Show the value of a key."""
    event = send_key_request(session, keys.get(key, sorted=sort, quorum=quorum))
    if event.node.get("dir"):
        raise CommandError(ExitCode.BAD_ARGUMENTS, f"{event.node.get('key', '')}: is a directory")
    print_event(session, event)


@go_command("ls [KEY]", lambda arguments: first_key(arguments or "/"), "key")
def ls(session: Session, sort: bool, recursive: bool, slash: bool, quorum: bool, key: str) -> None:
    """List a directory."""
    event = send_key_request(
        session, keys.get(key, recursive=recursive, sorted=sort, quorum=quorum)
    )
    if session.options.output != "simple":
        print_event(session, event)
    elif event.node.get("dir"):
        _list(event.node.get("nodes") or (), slash)
    else:
        echo(event.node["key"])


def _list(nodes: Sequence[Node], slash: bool) -> None:
    for node in nodes:
        echo(node["key"] + ("/" if slash and node.get("dir") else ""))
        _list(node.get("nodes") or (), slash)


@go_command("set KEY [VALUE]")
def set(session: Session, ttl: int, value: str, index: int, arguments: Sequence[str]) -> None:
    """Set the value of a key.

    Without VALUE it is read from standard input. Write `set -- KEY VALUE` where VALUE begins with
    a dash.
    """
    _write(session, arguments, ttl, prev_value=value or None, prev_index=_unsigned(index))


put = set
"""vard's name for it."""


@go_command("mk KEY [VALUE]")
def mk(session: Session, in_order: bool, ttl: int, arguments: Sequence[str]) -> None:
    """Make a key that does not exist.

    Without VALUE it is read from standard input.
    """
    if not in_order:
        _write(session, arguments, ttl, prev_exist=False)
        return
    key, value = first_key(arguments), value_of(arguments)
    print_event(
        session, send_key_request(session, keys.create_in_order(key, value, ttl=_given(ttl)))
    )


@go_command("update KEY [VALUE]")
def update(session: Session, ttl: int, arguments: Sequence[str]) -> None:
    """Set the value of a key that exists.

    Without VALUE it is read from standard input.
    """
    _write(session, arguments, ttl, prev_exist=True)


def _write(session: Session, arguments: Sequence[str], ttl: int, **conditions: Any) -> None:
    call = keys.set(first_key(arguments), value_of(arguments), ttl=_given(ttl), **conditions)
    print_event(session, send_key_request(session, call))


def _makes_directory(name: str, exists: bool | None, help: str) -> click.Command:
    @go_command(f"{name} KEY", first_key, "key", table="mkdir", help=help)
    def command(session: Session, ttl: int, key: str) -> None:
        print_event(
            session,
            send_key_request(session, keys.make_directory(key, ttl=_given(ttl), prev_exist=exists)),
        )

    return command


mkdir = _makes_directory("mkdir", False, "Make a directory that does not exist.")
setdir = _makes_directory("setdir", None, "Make a directory, in place of a key of that name.")
updatedir = _makes_directory("updatedir", True, "Give a directory another time to live, or none.")


@go_command("rm KEY", first_key, "key")
def rm(
    session: Session, directory: bool, recursive: bool, value: str, index: int, key: str
) -> None:
    """Remove a key or a directory."""
    only_if: dict[str, Any] = {"prev_value": value or None, "prev_index": _unsigned(index)}
    print_event(
        session,
        send_key_request(session, keys.delete(key, recursive=recursive, dir=directory, **only_if)),
    )


@go_command("rmdir KEY", first_key, "key")
def rmdir(session: Session, key: str) -> None:
    """Remove a key or an empty directory."""
    print_event(session, send_key_request(session, keys.delete(key, dir=True)))


def _given(ttl: int) -> int | None:
    """etcdctl takes a TTL that is not above 0 for none."""
    return ttl if ttl > 0 else None


def _unsigned(index: int) -> int | None:
    """An index as etcdctl sends it: -1 is the highest, 0 none."""
    return index % (1 << 64) or None
