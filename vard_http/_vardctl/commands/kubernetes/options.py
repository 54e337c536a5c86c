"""The options and arguments that the Kubernetes commands share."""

import functools
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import click

from vard_http._kubernetes.objects import CLUSTER_IDENTITY, Object
from vard_http._protobuf.kubernetes import DEFAULT_PREFIX
from vard_http._util.formatting import printable_path
from vard_http._util.shell import shell_line
from vard_http._vardctl.api import v3_only
from vard_http._vardctl.apis.backups import backup_options
from vard_http._vardctl.apis.v3.standby_history import (
    await_standby,
    history_from_option,
    history_session,
)
from vard_http._vardctl.commands.kubernetes.past import History
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http._vardctl.session import Session
from vard_http.client.requests import raw

namespace_option = click.option(
    "--namespace", "-n", metavar="NAME", default="", help="The namespace."
)


pass_backup = backup_options(
    "--backup", "Read the objects from this continuous backup, which also has the Secrets."
)


def pass_history(function: Callable[..., None]) -> Callable[..., None]:
    """Declares where the history is, and passes the Session and the History."""

    @history_from_option
    @click.option(
        "--etcd-prefix",
        metavar="PREFIX",
        default=DEFAULT_PREFIX.decode(),
        help="The API server's flag of this name. [default: /registry]",
    )
    @v3_only
    @functools.wraps(function)
    def call(history_from: str | None, etcd_prefix: str, **options: Any) -> None:
        session = click.get_current_context().find_object(Session)
        assert session is not None
        prefix = raw(f"/{etcd_prefix.strip('/')}".rstrip("/") + "/")
        with history_session(session, history_from) as source:
            await_standby(session, source, prefix)
            function(session, History(source.v3, prefix), **options)

    return call


def kind_and_name(words: Sequence[str]) -> tuple[str, str]:
    """Returns the kind and the name in `deployment web` or `deployment/web`.

    Raises CommandError.
    """
    match "/".join(words).split("/"):
        case [kind, name] if kind and name:
            return kind, name
    reason = "expected a kind and a name, such as `namespace shop` or `deployment web`"
    if words:
        reason += f"; got {shell_line(words)}"
    raise command_error(ExitCode.BAD_ARGUMENTS, reason)


def means_namespace(kind: str) -> bool:
    return Object(CLUSTER_IDENTITY, b"").is_of_kind(kind)


def find_object(objects: Iterable[Object], kind: str, name: str, namespace: str) -> Object | None:
    """Returns the object with this kind, name and namespace, or None.

    Raises CommandError if several API groups have that kind and name.
    """
    found = {
        candidate.resource: candidate
        for candidate in objects
        if (candidate.namespace, candidate.name) == (namespace, name) and candidate.is_of_kind(kind)
    }
    # As in kubectl, a built-in kind needs no group.
    matches = [candidate for candidate in found.values() if not candidate.is_custom] or list(
        found.values()
    )
    if len(matches) > 1:
        choices = " or ".join(".".join(reversed(resource.split("/"))) for resource in found)
        raise command_error(ExitCode.BAD_ARGUMENTS, f"{kind} is ambiguous: use {choices}")
    return matches[0] if matches else None


def printable(text: object) -> str:
    return printable_path(raw(str(text)))
