"""`vardctl kubernetes undelete`."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import click

from vard_http.backup.tree import text_of
from vard_http.client import ClientError, v3
from vard_http.client.requests import raw
from vard_http.ctl.apis.keyspace import Moment
from vard_http.ctl.commands.data.diff import parse_when
from vard_http.ctl.commands.kubernetes.options import (
    find_object,
    kind_and_name,
    means_namespace,
    namespace_option,
    pass_backup,
    pass_history,
    printable,
)
from vard_http.ctl.commands.kubernetes.past import Backup, History, State
from vard_http.ctl.commands.kubernetes.present import StoredPresent, wait_for_controllers, write
from vard_http.ctl.commands.kubernetes.scan import Change, Selection
from vard_http.ctl.options import yes_option
from vard_http.ctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    confirm,
    echo,
    echo_error,
)
from vard_http.ctl.output.formatting import format_table, format_time
from vard_http.ctl.session import Session
from vard_http.kube.objects import CLUSTER_IDENTITY, NAMESPACES, by_key, with_dependents
from vard_http.kube.undelete import Action, Decision, NotPossible, Plan, plan_undelete
from vard_http.util.formatting import pluralize, summarize_paths

_HEADER: Final = ("ACTION", "OBJECT", "NOTE")

_MAX_ATTEMPTS_WITHOUT_PROGRESS: Final = 5

_LOOK_BACK_SECONDS: Final = 120
"""`kubectl delete -f` and Helm may delete a namespace's objects this long before the namespace."""


@click.command()
@click.argument("words", metavar="KIND NAME", nargs=-1)
@namespace_option
@click.option(
    "--at",
    metavar="WHEN",
    help="A revision, a time or an age. [default: just before the last deletion began]",
)
@yes_option
@click.option("--dry-run", is_flag=True, help="Show the plan without writing anything.")
@pass_backup
@pass_history
def undelete(
    session: Session,
    history: History,
    words: Sequence[str],
    namespace: str,
    at: str | None,
    yes: bool,
    dry_run: bool,
    backup: Backup | None,
) -> None:
    """Bring back a deleted namespace, or one object with its dependents.

    It shows its plan, asks, and writes to the store while the cluster runs. No object is
    overwritten, so it can be run again. The exit status is 4 if something cannot be restored.
    """
    kind, name = kind_and_name(words)
    is_namespace = means_namespace(kind)
    if is_namespace:
        namespace = ""
    scope = name if is_namespace else namespace
    selection = Selection(scope) if scope else Selection(name=name)
    moment = _before_deletion(history, kind, name, namespace) if at is None else parse_when(at)
    if backup:
        state = backup.state(history.prefix, selection, moment)
        _require_same_cluster(state, StoredPresent(session.v3, history.prefix))
        _require_same_past(state, history, selection)
    else:
        state = history.state(selection, moment)
    root = find_object(state.objects.values(), kind, name, namespace)
    if root is None:
        hint = f"; {', '.join(state.unknown)} needs --backup" if state.unknown else ""
        reason = f"found no {kind} {name} at revision {state.revision}{hint}"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    objects = list(state.objects.values()) if is_namespace else with_dependents(root, state.objects)
    # Of single objects, only custom resources tend to own Secrets.
    unknown = state.unknown if is_namespace or (root.is_custom and namespace) else ()
    export = f"`vardctl kubernetes export {f'-n {scope}' if scope else root} --at {state.revision}`"

    def make_plan() -> Plan:
        try:
            return plan_undelete(root, objects, StoredPresent(session.v3, history.prefix))
        except NotPossible as error:
            raise command_error(ExitCode.SERVER_ERROR, f"{error}. See also {export}") from None

    plan = make_plan()
    _print_decisions(plan.decisions, [text_of(history.prefix) + prefix for prefix in unknown])
    count = pluralize(len(_keys(plan, Action.RESTORE)), "object", "objects")
    if not plan.puts:
        echo_error("Nothing to restore")
    elif not dry_run:
        if not yes:
            confirm(f"restore {count} as of revision {state.revision}")
        shown = plan
        _apply(session.v3, history.prefix, shown, make_plan)
        wait_for_controllers()
        plan = make_plan()
        _report_outcome(shown, plan)
    if failed := _keys(plan, Action.CANNOT):
        reason = f"{len(failed)} cannot be restored; {export} prints manifests"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if unknown:
        reason = f"the history lacks {', '.join(unknown)}: run this again with --backup"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def _before_deletion(history: History, kind: str, name: str, namespace: str) -> Moment:
    """Returns the last revision before the latest deletion began. Raises CommandError."""
    scan = history.since(Selection(namespace, name), Moment(revision=0))
    starts = list(filter(_begins_deletion, scan.changes()))
    found = find_object((change.subject for change in starts), kind, name, namespace)
    if found is None:
        where = f" in the namespace {namespace}" if namespace else ""
        if not (namespace or means_namespace(kind)):
            where = " (is --namespace missing?)"
        raise command_error(
            ExitCode.SERVER_ERROR,
            f"found no deletion of {kind} {name}{where}; {scan.reach}. For an earlier one, or"
            " for a Secret, give --at and --backup",
        )
    if found.resource == NAMESPACES and not found.document:
        reason = f"{found} is encrypted, which hides when its deletion began: give --at"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    *earlier, last = (change for change in starts if change.subject.key == found.key)
    echo_error(f"The deletion of {printable(found)} began at {_describe(last)}")
    for change in earlier[-1:]:
        echo_error(f"An earlier one began at {_describe(change)}: for that, {_at_option(change)}")
    if found.resource == NAMESPACES and last.new.at:
        _report_preceding_deletions(history, last)
    return Moment(revision=last.new.object.revision - 1)


def _begins_deletion(change: Change) -> bool:
    """With finalizers, a deletion begins as an update, and the key is deleted much later."""
    was_whole = change.old is not None and not change.old.is_terminating
    return was_whole and change.action in ("deleting", "deleted")


def _report_preceding_deletions(history: History, deletion: Change) -> None:
    since = Moment(at=deletion.new.at - _LOOK_BACK_SECONDS)
    latest: dict[str, Change] = {}
    for change in history.since(Selection(deletion.subject.name), since).changes():
        if change.new.object.revision >= deletion.new.object.revision:
            continue
        if change.action == "created":
            latest.pop(change.subject.key, None)
        elif _begins_deletion(change) and not change.subject.owners:
            latest[change.subject.key] = change
    if latest:
        first = min(latest.values(), key=lambda change: change.new.object.revision)
        echo_error(
            f"{pluralize(len(latest), 'object', 'objects')} had been deleted shortly before,"
            f" beginning with {printable(first.subject)}: to include those, {_at_option(first)}"
        )


def _describe(change: Change) -> str:
    revision = f"revision {change.new.object.revision}"
    return f"{format_time(change.new.at)}, {revision}" if change.new.at else revision


def _at_option(change: Change) -> str:
    return f"give --at {change.new.object.revision - 1}"


def _require_same_cluster(state: State, present: StoredPresent) -> None:
    """Staging has the same namespaces as production, but other Secrets."""
    ours = present.get(CLUSTER_IDENTITY)
    theirs = state.identity
    if not (ours and theirs and (ours.uid or ours.value) == (theirs.uid or theirs.value)):
        reason = "--backup is of another Kubernetes cluster: its namespace kube-system differs"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def _require_same_past(state: State, history: History, selection: Selection) -> None:
    """A copy of the cluster has the same kube-system, but other writes at the same revisions."""
    scan = history.since(selection, Moment(revision=state.revision))
    try:
        recorded = by_key(scan.objects())
    except CommandError:  # etcd has no history, and --at with --backup needs none.
        recorded = None
    if recorded is None or not scan.is_complete:
        echo_error("No history confirms --backup: be sure that it is not of a copy of this cluster")
        return
    ours, theirs = (
        {(each.key, each.revision, each.value) for each in objects.values()}
        for objects in (recorded, state.objects)
    )
    for key, _, _ in sorted(ours ^ theirs):
        if not key.startswith(tuple(scan.unknown)):
            raise command_error(
                ExitCode.SERVER_ERROR,
                f"--backup is of a copy of this cluster: its {printable(key)} differs at revision"
                f" {state.revision}. Give another place or --cluster, or use `export`",
            )


def _keys(plan: Plan, action: Action) -> set[str]:
    return {decision.object.key for decision in plan.decisions if decision.action is action}


def _print_decisions(decisions: Sequence[Decision], unknown: Sequence[str] = ()) -> None:
    """Prints the problems last, where the prompt is."""
    rows = [
        (action.value, printable(decision.object), printable(decision.note))
        for action in Action
        for decision in sorted(decisions, key=lambda decision: str(decision.object))
        if decision.action is action
    ]
    for prefix in unknown:
        note = "not in the history: give --backup, before an operator generates new ones"
        rows.append((Action.CANNOT.value, printable(f"{prefix}*"), note))
    echo(format_table(_HEADER, rows))


def _report_outcome(shown: Plan, remaining: Plan) -> None:
    """Counts what the store has now, not what was written. Raises CommandError."""
    planned = _keys(shown, Action.RESTORE)
    outcomes = [each for each in remaining.decisions if each.object.key in planned]
    vanished = [each for each in outcomes if each.action is Action.RESTORE]
    preempted = [each for each in outcomes if each.action is not Action.RESTORE and each.note]
    if preempted:
        echo_error("The cluster has changed since the plan was shown:")
        _print_decisions(preempted)
    count = len(outcomes) - len(vanished) - len(preempted)
    echo_error(f"{pluralize(count, 'object', 'objects')} restored")
    if vanished:
        names = summarize_paths([raw(str(each.object)) for each in vanished])
        raise command_error(
            ExitCode.SERVER_ERROR,
            f"a controller has deleted {names} again. The garbage collector remembers deleted"
            " owners: if that is the cause, restart kube-controller-manager, and run this again",
        )
    uids = {each.object.uid for each in outcomes}
    if any(uids.intersection(each.object.owner_uids) for each in outcomes):
        echo_error(
            "A garbage collector that lags can still delete objects with owners. Run this again in"
            " a minute: it should find nothing to restore"
        )


def _apply(client: v3.Client, prefix: bytes, shown: Plan, make_plan: Callable[[], Plan]) -> None:
    """Plans again after the prompt and after each conflict.

    Controllers write too. That may take objects out of the plan, but never adds one.
    """
    remaining = _keys(shown, Action.RESTORE)
    attempts = 0
    try:
        while attempts < _MAX_ATTEMPTS_WITHOUT_PROGRESS:
            plan = make_plan()
            restored = _keys(plan, Action.RESTORE)
            if restored - remaining:
                break
            attempts = attempts + 1 if restored == remaining else 0
            remaining = restored
            with suppress(v3.Conflict):
                write(client, prefix, plan.puts)
                return
            wait_for_controllers()
    except (ClientError, KeyboardInterrupt):
        echo_error("Only a part may be restored: run this again for the rest")
        raise
    reason = "the cluster has changed since the plan was shown: run this again for what is left"
    raise command_error(ExitCode.SERVER_ERROR, reason)
