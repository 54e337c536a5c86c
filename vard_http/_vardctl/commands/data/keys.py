"""The commands that read and write keys, such as `get` and `set`.

With the v2 API they behave as etcdctl's commands do.
"""

import sys
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

import click

from vard_http._command_line.json_output import is_only_json, write_json
from vard_http._command_line.words import reject_unused
from vard_http._util.escapes import one_line
from vard_http._util.formatting import pluralize, printable_path
from vard_http._util.terminal import write_lines
from vard_http._vardctl.api import api_flags, reject_api_flag
from vard_http._vardctl.apis.backends import keyspace_of, pass_keyspace
from vard_http._vardctl.apis.events import print_event, shown_value
from vard_http._vardctl.apis.keyspace import Conditions, Keyspace
from vard_http._vardctl.apis.v3.keyspace import V3Keyspace
from vard_http._vardctl.goflags import GO_INT, GoCommand
from vard_http._vardctl.options import (
    LEASE_ID,
    first_key,
    positional,
    prefix_option,
    quorum_option,
    read_value,
    scope_of,
    show_secrets_option,
    ttl_option,
    yes_option,
)
from vard_http._vardctl.output.console import ExitCode, command_error, confirm, echo, echo_error
from vard_http._vardctl.output.formatting import encode_field
from vard_http._vardctl.session import V2, Session, pass_session
from vard_http.client._tree import text_of
from vard_http.client.requests import raw

_UINT64_MODULUS: Final = 1 << 64

_sort_option = click.option("--sort", is_flag=True, help="Sort the result by key.")


@click.command(cls=GoCommand)
@_sort_option
@quorum_option
@prefix_option
@click.option("--decode", is_flag=True, help="Show Kubernetes objects as YAML. It implies --v3.")
@show_secrets_option
@positional("KEY")
@api_flags
@pass_session
def get(
    session: Session,
    sort: bool,
    quorum: bool,
    prefix: bool,
    decode: bool,
    show_secrets: bool,
    arguments: Sequence[str],
) -> None:
    """Show the value of a key.

    With --prefix, each key is printed on the line before its value. On a terminal, a Kubernetes
    object in protobuf is shown by its kind, namespace and name.
    """
    keyspace = V3Keyspace(session) if decode else keyspace_of(session)
    key = first_key(arguments)
    if decode:
        reject_api_flag("--decode reads v3 keys", V2)
        _print_decoded(session, key, prefix=prefix, quorum=quorum, show_secrets=show_secrets)
        return
    reject_unused("without --decode", "show_secrets")
    if not prefix:
        print_event(session, keyspace.get(key, quorum=quorum, sort=sort))
        return
    is_simple = session.options.output == "simple"
    if is_simple and not sys.stdout.isatty():
        for page in keyspace.read_prefix(key, quorum=quorum):
            echo("\n".join([f"{one_line(kv.name)}\n{kv.text}" for kv in page]))
        return
    for event in keyspace.get_prefix(key, quorum=quorum):
        if is_simple:
            echo(f"{one_line(event.node['key'])}\n{shown_value(event.node)}")
        else:
            print_event(session, event)


def _print_decoded(
    session: Session, key: str, *, prefix: bool, quorum: bool, show_secrets: bool
) -> None:
    from vard_http._kubernetes.display import render  # this is slow to import

    if session.options.output != "simple":
        other = "--json" if session.options.json else f"--output {session.options.output}"
        reason = f"--decode prints YAML, so it excludes {other}"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    keyspace = V3Keyspace(session)
    events = (
        keyspace.get_prefix(key, quorum=quorum)
        if prefix
        else [keyspace.get(key, quorum=quorum, sort=False)]
    )
    for event in events:
        node = event.node
        if prefix:
            echo(f"--- # {printable_path(raw(node['key']))}")
        if "object" in node:
            echo(
                render(raw(node["value"]), node["modifiedIndex"], show_secrets=show_secrets), end=""
            )
        else:
            print_event(session, event)


@click.command(cls=GoCommand)
@_sort_option
@click.option("--recursive", "-r", is_flag=True, help="List subdirectories too.")
@click.option("-p", "slash", is_flag=True, help="Append a slash to directories.")
@click.option("-l", "long", is_flag=True, help="Name the Kubernetes object in each key (v3 only).")
@quorum_option
@positional("[KEY]")
@pass_keyspace
@pass_session
def ls(
    session: Session,
    keyspace: Keyspace,
    sort: bool,
    recursive: bool,
    slash: bool,
    long: bool,
    quorum: bool,
    arguments: Sequence[str],
) -> None:
    """List a directory.

    In v3, the slashes in keys are shown as directories.
    """
    key = arguments[0] if arguments else ""
    if session.options.output != "simple":
        event = keyspace.listing(key, recursive=recursive, sort=sort, quorum=quorum)
        print_event(session, event)
        if event.node.get("dir") and not event.node.get("nodes"):
            keyspace.explain_empty_result(key)
        return
    names = keyspace.list_names(key, recursive=recursive, sort=sort, quorum=quorum, slash=slash)
    if long:
        names = (
            f"{name}  {printable_path(raw(summary))}" if summary else name
            for name, summary in keyspace.with_objects(names)
        )
    first = next(names, None)
    if first is None:
        keyspace.explain_empty_result(key)
    else:
        write_lines(map(one_line, chain([first], names)))


@click.command("set", cls=GoCommand)
@ttl_option
@click.option("--lease", type=LEASE_ID, metavar="ID", help="Attach the key to a lease (v3 only).")
@click.option(
    "--swap-with-value",
    "prev_value",
    metavar="VALUE",
    help="Write only if this is the current value.",
)
@click.option(
    "--swap-with-index",
    "prev_index",
    type=GO_INT,
    metavar="INDEX",
    help="Write only if this is the key's modified index; with 0, only if the key does not exist.",
)
@positional("KEY [VALUE]")
@pass_keyspace
@pass_session
def set_key(
    session: Session,
    keyspace: Keyspace,
    ttl: int | None,
    lease: int | None,
    prev_value: str | None,
    prev_index: int | None,
    arguments: Sequence[str],
) -> None:
    """Set the value of a key.

    If VALUE is omitted, it is read from standard input. Use `set -- KEY VALUE` if VALUE may look
    like an option.
    """
    if ttl and lease:
        raise command_error(ExitCode.BAD_ARGUMENTS, "give either --ttl or --lease")
    key, value = first_key(arguments), read_value(arguments)
    if prev_index == 0:
        reject_unused("with --swap-with-index 0, which requires a new key", "prev_value")
        conditions = Conditions(exists=False)
    else:
        conditions = _conditions(prev_value, prev_index)
    print_event(session, keyspace.put(key, value, conditions, ttl=ttl, lease=lease or 0))


@click.command(cls=GoCommand)
@click.option(
    "--in-order", is_flag=True, help="Create an in-order key in the directory KEY (v2 only)."
)
@ttl_option
@positional("KEY [VALUE]")
@pass_keyspace
@pass_session
def mk(
    session: Session, keyspace: Keyspace, in_order: bool, ttl: int | None, arguments: Sequence[str]
) -> None:
    """Create a key that does not exist yet.

    If VALUE is omitted, it is read from standard input.
    """
    key, value = first_key(arguments), read_value(arguments)
    if in_order:
        print_event(session, keyspace.append(key, value, ttl))
    else:
        print_event(session, keyspace.put(key, value, Conditions(exists=False), ttl=ttl))


@click.command(cls=GoCommand)
@ttl_option
@positional("KEY [VALUE]")
@pass_keyspace
@pass_session
def update(session: Session, keyspace: Keyspace, ttl: int | None, arguments: Sequence[str]) -> None:
    """Set the value of an existing key.

    If VALUE is omitted, it is read from standard input.
    """
    key, value = first_key(arguments), read_value(arguments)
    print_event(session, keyspace.put(key, value, Conditions(exists=True), ttl=ttl))


@click.command(cls=GoCommand)
@click.option("--dir", "directory", is_flag=True, help="Also remove an empty directory.")
@click.option("--recursive", "-r", is_flag=True, help="Also remove a directory and its contents.")
@click.option(
    "--with-value",
    "prev_value",
    metavar="VALUE",
    help="Remove only if this is the current value.",
)
@click.option(
    "--with-index",
    "prev_index",
    type=GO_INT,
    metavar="INDEX",
    help="Remove only if this is the key's modified index.",
)
@prefix_option
@yes_option
@click.option("--dry-run", is_flag=True, help="List the keys without removing them.")
@positional("KEY")
@pass_keyspace
@pass_session
def rm(
    session: Session,
    keyspace: Keyspace,
    directory: bool,
    recursive: bool,
    prev_value: str | None,
    prev_index: int | None,
    prefix: bool,
    yes: bool,
    dry_run: bool,
    arguments: Sequence[str],
) -> None:
    """Remove a key or a directory.

    With --prefix and an empty KEY, it asks before it removes all keys.

    A dry run fails where the removal would, but it needs the permission to read, and does not check
    the permission to write.
    """
    if prev_index == 0:
        raise command_error(ExitCode.BAD_ARGUMENTS, "--with-index is 0, which no key has")
    scope = scope_of(recursive=recursive, prefix=prefix)
    conditions = _conditions(prev_value, prev_index)
    key = first_key(arguments)
    if dry_run:
        _print_preview(keyspace.preview_delete(key, scope, conditions, directory=directory))
        return
    if prefix and not (key or yes) and isinstance(keyspace, V3Keyspace):
        confirm("delete all v3 keys")
    event = keyspace.delete(key, scope, conditions, directory=directory)
    print_event(session, event)
    if "deleted" in event.node and not session.wants_json():
        echo_error(f"{pluralize(event.node['deleted'], 'key', 'keys')} deleted")


def _print_preview(keys: Iterator[bytes]) -> None:
    if is_only_json():
        write_json({"plan": [{"action": "remove", **encode_field("key", key)} for key in keys]})
    else:
        write_lines(f"would remove {one_line(text_of(key))}" for key in keys)


def _conditions(value: str | None, index: int | None) -> Conditions:
    """Converts the flags. As in etcdctl, the index is cast to uint64."""
    return Conditions(value, None if index is None else index % _UINT64_MODULUS)
