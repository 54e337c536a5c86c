"""`vardctl kubernetes changes`."""

from typing import Final, NamedTuple

import click

from vard_http._kubernetes.objects import NAMESPACES
from vard_http._kubernetes.routine import is_routine
from vard_http._util.formatting import pluralize
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.times import several_states
from vard_http._vardctl.commands.data.diff import parse_when, print_diff, reject_future
from vard_http._vardctl.commands.kubernetes.options import (
    namespace_option,
    pass_history,
    printable,
)
from vard_http._vardctl.commands.kubernetes.past import History
from vard_http._vardctl.commands.kubernetes.present import StoredPresent
from vard_http._vardctl.commands.kubernetes.scan import Change, Selection
from vard_http._vardctl.options import show_secrets_option
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    echo,
    echo_error,
    echo_json,
)
from vard_http._vardctl.output.formatting import format_table, format_time
from vard_http._vardctl.session import Session
from vard_http.client._tree import text_of
from vard_http.client.requests import raw

_HEADER: Final = ("REVISION", "WHEN", "BY", "CHANGE", "NAMESPACE", "OBJECT")


class _Line(NamedTuple):
    """Holds the little of a change that is sorted: the history can have a gigabyte of values."""

    revision: int
    at: float
    by: str
    manager: str
    action: str
    kind: str
    namespace: str
    name: str
    key: str
    routine: bool


@click.command()
@namespace_option
@click.option(
    "--since", metavar="WHEN", default="1h", help="A revision, a time or an age. [default: 1h]"
)
@click.option("--diff", "with_diff", is_flag=True, help="Show each change as a diff of YAML.")
@click.option(
    "--all", "with_routine", is_flag=True, help="Include status updates and the controllers' work."
)
@show_secrets_option
@pass_history
def changes(
    session: Session,
    history: History,
    namespace: str,
    since: str,
    with_diff: bool,
    show_secrets: bool,
    with_routine: bool = False,
) -> None:
    """List which objects changed, when, and by whom, oldest first.

    Without --namespace, it covers the whole cluster. Events and Leases are left out. Kubernetes
    does not store who deleted an object.

    The exit status is 4 if the history may lack some of the changes, or if some of those listed
    may be earlier than --since.
    """
    moment = parse_when(since)
    first, last = history.locate(moment)
    scan = history.since(Selection(namespace), Moment(first))
    found = {
        _line(change, history.prefix): change.values if with_diff else None
        for change in scan.changes()
    }
    reject_future(moment, scan.revision)
    if not found and scan.is_complete:
        _require_objects(StoredPresent(session.v3, history.prefix), history.prefix, namespace)
    wants_all = with_routine or session.wants_json()
    lines = sorted(line for line in found if wants_all or not line.routine)
    if session.wants_json():
        for line in lines:
            echo_json(line._asdict())
    elif lines:
        header, *rows = format_table(_HEADER, [_table_row(line) for line in lines]).split("\n")
        echo(header)
        for line, row in zip(lines, rows, strict=True):
            echo(row)
            if values := found[line]:
                labels = (str(line.revision - 1), str(line.revision))
                print_diff(raw(line.key), *values, *labels, show_secrets=show_secrets)
    if hidden := len(found) - len(lines):
        echo_error(f"--all shows {hidden} more: status updates and the controllers' work")
    for prefix in scan.unknown:
        echo_error(
            f"{printable(text_of(history.prefix) + prefix)}: changes may be missing, because its"
            " history was purged or is not kept (--history-exclude)"
        )
    if not scan.is_complete:
        echo_error(f"Earlier changes are missing: {scan.reach}")
    else:
        echo_error(f"{pluralize(len(lines), 'change', 'changes')} since {since}; {scan.reach}")
    if scan.unknown or not scan.is_complete:
        raise command_error(ExitCode.SERVER_ERROR, "not all changes can be shown")
    if doubtful := [line.revision for line in lines if line.revision <= last]:
        raise several_states(first, doubtful)


def _require_objects(present: StoredPresent, prefix: bytes, namespace: str) -> None:
    """Raises CommandError if nothing has changed only because a name is wrong."""
    if present.is_empty():
        reason = f"there are no keys below {printable(text_of(prefix))}: check --etcd-prefix"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if namespace and present.get(f"{NAMESPACES}/{namespace}") is None:
        reason = f"found neither the namespace {printable(namespace)} nor a change in it"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def _line(change: Change, prefix: bytes) -> _Line:
    subject = change.subject
    manager = change.manager
    return _Line(
        change.new.object.revision,
        change.new.at,
        change.new.by,
        manager,
        change.action,
        subject.kind,
        subject.namespace,
        subject.name,
        text_of(prefix) + subject.key,
        is_routine(change.old, None if change.new.is_deletion else subject, manager),
    )


def _table_row(line: _Line) -> list[str]:
    cells = (
        line.revision,
        format_time(line.at) if line.at else "earlier",
        line.manager or line.by or "-",
        line.action,
        line.namespace or "-",
        f"{line.kind}/{line.name}",
    )
    return [printable(cell) for cell in cells]
