"""This module implements etcdctl's commands for v2 keys and directories, such as `get` and `set`.

It also prints their results in etcdctl's three output formats: simple, extended and json.
"""

import json  # -o json reproduces the output of Go's encoder, including lone surrogates
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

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
from vard_http.ctl.goflags import GO_INT, GoCommand
from vard_http.ctl.options import first_key, positional, read_value
from vard_http.ctl.session import Session, pass_session

Node = dict[str, Any]
"""Holds a v2 node as decoded from the server's JSON."""

# Go's encoder escapes the characters that are special in HTML, and JavaScript's line separators.
_GO_JSON_ESCAPES: Final = str.maketrans({char: f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"})

_MAX_QUOTED_BODY_BYTES: Final = 200
_UINT64_MODULUS: Final = 1 << 64

_key_argument = positional("KEY", first_key, "key")
_ttl_option = click.option("--ttl", type=GO_INT, metavar="SECONDS", default=0, help="Time to live.")
_quorum_option = click.option(
    "--quorum", "-q", is_flag=True, help="Read through a quorum, so that the result is not stale."
)


@dataclass(frozen=True)
class KeyEvent:
    """Holds a response of the v2 keys API. `index` is its X-Etcd-Index header."""

    action: str
    node: Node
    prev_node: Node | None
    index: int


class EmptyResponse(CommandError):
    """The response has no body. This happens when the server ends a watch without an event."""


def send_key_request(session: Session, call: Call[Result]) -> KeyEvent:
    """Sends a request and returns the event. Raises CommandError.

    As in etcdctl, the exit status is 4 even if no member responds.
    """
    try:
        # The raw JSON is needed to print the same fields as etcdctl.
        response = session.cluster.call(Call(call.request, lambda response: response))
        raise_for_status(response)
        if not response.body.strip():
            raise EmptyResponse(ExitCode.SERVER_ERROR, "Error:  the response is empty")
        body = response.json()
        index = response.number("x-etcd-index")
        return KeyEvent(body["action"], body["node"], body.get("prevNode"), index)
    except ClientError as error:
        raise from_client_error(error, unavailable_status=ExitCode.SERVER_ERROR) from error
    except (KeyError, TypeError, AttributeError) as error:
        reason = f"not an event: {response.body[:_MAX_QUOTED_BODY_BYTES]!r}"
        raise command_error(ExitCode.SERVER_ERROR, reason) from error


def print_event(session: Session, event: KeyEvent) -> None:
    """Prints an event in the format that `--output` selects."""
    output_format = session.options.output
    if output_format == "simple":
        _print_simple(event)
    elif output_format == "extended":
        _print_extended(event)
    elif output_format == "json":
        _print_json(event)
    else:
        echo_error(f"Unsupported output format: {output_format}")


def _print_simple(event: KeyEvent) -> None:
    if event.node.get("dir"):
        return  # this format shows only values, and a directory has none
    if event.action == "delete":
        echo(f"PrevNode.Value: {_node_value(event.prev_node or {})}")
    else:
        echo(_node_value(event.node))


def _print_extended(event: KeyEvent) -> None:
    node = event.node
    echo(f"Key: {node.get('key', '')}")
    echo(f"Created-Index: {node.get('createdIndex', 0)}")
    echo(f"Modified-Index: {node.get('modifiedIndex', 0)}")
    if event.prev_node is not None:
        echo(f"PrevNode.Value: {_node_value(event.prev_node)}")
    echo(f"TTL: {node.get('ttl', 0)}")
    echo(f"Index: {event.index}")
    if event.action != "delete":
        echo(f"\n{_node_value(node)}")


def _print_json(event: KeyEvent) -> None:
    prev_node = None if event.prev_node is None else _etcdctl_node(event.prev_node)
    document = {"action": event.action, "node": _etcdctl_node(event.node), "prevNode": prev_node}
    text = json.dumps(document, ensure_ascii=False, separators=(",", ":"))
    echo(text.translate(_GO_JSON_ESCAPES))


def _etcdctl_node(node: Node) -> Node:
    """Returns the fields in etcdctl's order. It omits `dir`, `expiration` and `ttl` if empty."""
    children = node.get("nodes")
    result = {"key": node.get("key", "")}
    if node.get("dir"):
        result["dir"] = True
    result["value"] = _node_value(node)
    result["nodes"] = None if children is None else [_etcdctl_node(child) for child in children]
    result["createdIndex"] = node.get("createdIndex", 0)
    result["modifiedIndex"] = node.get("modifiedIndex", 0)
    for field in ("expiration", "ttl"):
        if node.get(field):
            result[field] = node[field]
    return result


def _node_value(node: Node) -> str:
    return node.get("value") or ""


def _send_and_print(session: Session, call: Call[Result]) -> None:
    print_event(session, send_key_request(session, call))


@click.command(cls=GoCommand)
@click.option("--sort", is_flag=True, help="Sort the result by key.")
@_quorum_option
@_key_argument
@pass_session
def get(session: Session, sort: bool, quorum: bool, key: str) -> None:
    """Show the value of a key."""
    event = send_key_request(session, keys.get(key, sorted=sort, quorum=quorum))
    if event.node.get("dir"):
        raise CommandError(ExitCode.BAD_ARGUMENTS, f"{event.node.get('key', '')}: is a directory")
    print_event(session, event)


@click.command(cls=GoCommand)
@click.option("--sort", is_flag=True, help="Sort the result by key.")
@click.option("--recursive", "-r", is_flag=True, help="List subdirectories too.")
@click.option("-p", "slash", is_flag=True, help="Append a slash to directories.")
@_quorum_option
@positional("[KEY]", lambda arguments: first_key(arguments or ["/"]), "key")
@pass_session
def ls(session: Session, sort: bool, recursive: bool, slash: bool, quorum: bool, key: str) -> None:
    """List a directory."""
    call = keys.get(key, recursive=recursive, sorted=sort, quorum=quorum)
    event = send_key_request(session, call)
    if session.options.output != "simple":
        print_event(session, event)
    elif event.node.get("dir"):
        _print_keys(event.node.get("nodes") or (), slash)
    else:
        echo(event.node["key"])


def _print_keys(nodes: Sequence[Node], slash: bool) -> None:
    for node in nodes:
        echo(node["key"] + ("/" if slash and node.get("dir") else ""))
        _print_keys(node.get("nodes") or (), slash)


@click.command("set", cls=GoCommand)
@_ttl_option
@click.option(
    "--swap-with-value",
    "prev_value",
    metavar="VALUE",
    default="",
    help="Write only if this is the current value.",
)
@click.option(
    "--swap-with-index",
    "prev_index",
    type=GO_INT,
    metavar="INDEX",
    default=0,
    help="Write only if this is the key's modified index.",
)
@positional("KEY [VALUE]")
@pass_session
def set_key(
    session: Session, ttl: int, prev_value: str, prev_index: int, arguments: Sequence[str]
) -> None:
    """Set the value of a key.

    If VALUE is omitted, it is read from standard input. Use `set -- KEY VALUE` if VALUE starts with
    a dash.
    """
    _set(session, arguments, ttl, prev_value=prev_value or None, prev_index=_index_arg(prev_index))


@click.command(cls=GoCommand)
@click.option("--in-order", is_flag=True, help="Create an in-order key in the directory KEY.")
@_ttl_option
@positional("KEY [VALUE]")
@pass_session
def mk(session: Session, in_order: bool, ttl: int, arguments: Sequence[str]) -> None:
    """Create a key that does not exist yet.

    If VALUE is omitted, it is read from standard input.
    """
    if in_order:
        call = keys.create_in_order(first_key(arguments), read_value(arguments), ttl=_ttl_arg(ttl))
        _send_and_print(session, call)
    else:
        _set(session, arguments, ttl, prev_exist=False)


@click.command(cls=GoCommand)
@_ttl_option
@positional("KEY [VALUE]")
@pass_session
def update(session: Session, ttl: int, arguments: Sequence[str]) -> None:
    """Set the value of an existing key.

    If VALUE is omitted, it is read from standard input.
    """
    _set(session, arguments, ttl, prev_exist=True)


def _set(session: Session, arguments: Sequence[str], ttl: int, **conditions: Any) -> None:
    call = keys.set(first_key(arguments), read_value(arguments), ttl=_ttl_arg(ttl), **conditions)
    _send_and_print(session, call)


@click.command(cls=GoCommand)
@_ttl_option
@_key_argument
@pass_session
def mkdir(session: Session, ttl: int, key: str) -> None:
    """Create a directory that does not exist yet."""
    _send_and_print(session, keys.make_directory(key, ttl=_ttl_arg(ttl), prev_exist=False))


@click.command(cls=GoCommand)
@_ttl_option
@_key_argument
@pass_session
def setdir(session: Session, ttl: int, key: str) -> None:
    """Create a directory, replacing a key of the same name."""
    _send_and_print(session, keys.make_directory(key, ttl=_ttl_arg(ttl), prev_exist=None))


@click.command(cls=GoCommand)
@_ttl_option
@_key_argument
@pass_session
def updatedir(session: Session, ttl: int, key: str) -> None:
    """Change or remove the TTL of a directory."""
    _send_and_print(session, keys.make_directory(key, ttl=_ttl_arg(ttl), prev_exist=True))


@click.command(cls=GoCommand)
@click.option("--dir", "directory", is_flag=True, help="Also remove an empty directory.")
@click.option("--recursive", "-r", is_flag=True, help="Also remove a directory and its contents.")
@click.option(
    "--with-value",
    "prev_value",
    metavar="VALUE",
    default="",
    help="Remove only if this is the current value.",
)
@click.option(
    "--with-index",
    "prev_index",
    type=GO_INT,
    metavar="INDEX",
    default=0,
    help="Remove only if this is the key's modified index.",
)
@_key_argument
@pass_session
def rm(
    session: Session, directory: bool, recursive: bool, prev_value: str, prev_index: int, key: str
) -> None:
    """Remove a key or a directory."""
    call = keys.delete(
        key,
        recursive=recursive,
        dir=directory,
        prev_value=prev_value or None,
        prev_index=_index_arg(prev_index),
    )
    _send_and_print(session, call)


@click.command(cls=GoCommand)
@_key_argument
@pass_session
def rmdir(session: Session, key: str) -> None:
    """Remove a key or an empty directory."""
    _send_and_print(session, keys.delete(key, dir=True))


def _ttl_arg(ttl: int) -> int | None:
    """Returns the TTL to send. Like etcdctl, it treats zero and negative values as no TTL."""
    return ttl if ttl > 0 else None


def _index_arg(index: int) -> int | None:
    """Returns the index to send. etcdctl casts it to uint64 and treats 0 as no condition."""
    return index % _UINT64_MODULUS or None
