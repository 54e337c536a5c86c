"""`vardctl kubernetes undelete`."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import click

from vard_http._command_line.json_output import write_json
from vard_http._kubernetes.objects import (
    CLAIMS,
    CLUSTER_IDENTITY,
    DEFINITIONS,
    SECRETS,
    VOLUMES,
    Object,
    by_key,
    with_dependents,
)
from vard_http._kubernetes.undelete import (
    Action,
    Decision,
    NamespaceRecreated,
    NotPossible,
    Plan,
    plan_undelete,
)
from vard_http._util.escapes import one_line
from vard_http._util.formatting import pluralize, summarize_paths
from vard_http._util.shell import shell_line, shell_word
from vard_http._vardctl.apis.backups import Backup
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.commands.data.diff import parse_when
from vard_http._vardctl.commands.kubernetes.deletions import before_deletion, before_uninstall
from vard_http._vardctl.commands.kubernetes.options import (
    find_object,
    kind_and_name,
    means_namespace,
    namespace_option,
    pass_backup,
    pass_history,
    printable,
)
from vard_http._vardctl.commands.kubernetes.past import History, State, state_in
from vard_http._vardctl.commands.kubernetes.present import (
    StoredPresent,
    wait_for_controllers,
    write,
)
from vard_http._vardctl.commands.kubernetes.scan import Selection
from vard_http._vardctl.commands.kubernetes.volumes import (
    offer_to_retain,
    steps_after_recreation,
)
from vard_http._vardctl.options import yes_option
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    confirm,
    echo,
    echo_error,
)
from vard_http._vardctl.output.formatting import format_table
from vard_http._vardctl.session import Session
from vard_http.client import ClientError, v3
from vard_http.client._tree import text_of
from vard_http.client.requests import raw

_HEADER: Final = ("ACTION", "OBJECT", "NOTE")

_SECRETS_FIRST: Final = (
    "Omit --yes there: if that plan lacks the Secrets, decline it, create the namespace with only"
    " the saved Secrets, and run it once more"
)

_MAX_ATTEMPTS_WITHOUT_PROGRESS: Final = 5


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
    overwritten, so it can be run again. The exit status is 4 if something cannot be restored,
    or if the history cannot show all dependents.

    While the deletion is in progress, it first offers to set the volumes to Retain.
    """
    kind, name = kind_and_name(words)
    is_namespace = means_namespace(kind)
    if is_namespace:
        namespace = ""
    scope = name if is_namespace else namespace
    # An object outside the namespaces can have dependents in all of them.
    selection = Selection(scope)
    # Seconds count, and reading the past can take longer. Any other kind may own claims.
    is_storage = any(Object(f"{each}/{name}", b"").is_of_kind(kind) for each in (CLAIMS, VOLUMES))
    only = name if is_storage else ""
    offer_to_retain(session.v3, history.prefix, scope, only, yes=yes, dry_run=dry_run)
    read_state = partial(_read_state, session, history, backup, selection)
    stored = StoredPresent(session.v3, history.prefix)
    if at is not None:
        state = read_state(parse_when(at))
    elif is_namespace and (uninstalled := before_uninstall(history, stored, name, read_state)):
        state = uninstalled
        if yes and not dry_run:
            reason = f"--yes does not confirm that moment: add --at {state.revision}"
            raise command_error(ExitCode.SERVER_ERROR, reason)
    else:
        state = read_state(before_deletion(history, kind, name, namespace))
    root = find_object(state.objects.values(), kind, name, namespace)
    if root is None:
        hint = f"; {', '.join(state.unknown)} needs --backup" if state.unknown else ""
        reason = f"found no {one_line(f'{kind} {name}')} at revision {state.revision}{hint}"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    objects = list(state.objects.values()) if is_namespace else with_dependents(root, state.objects)
    unknown = state.unknown
    left_out = _other_dependents(root, state, objects, stored)
    selected = shell_line(["-n", scope] if scope else [str(root)])
    export = f"`vardctl kubernetes export {selected} --at {state.revision}`"

    def make_plan() -> Plan:
        present = StoredPresent(session.v3, history.prefix)
        try:
            return plan_undelete(root, objects, present, time.time())
        except NamespaceRecreated as error:
            steps = steps_after_recreation(present, name, state.revision)
            if unknown:
                steps = f"The history lacks {', '.join(unknown)}: first try --backup. {steps}"
            if not backup and any(each.resource == SECRETS for each in objects):
                steps = f"{_saving_secrets(name, state.revision)}. {steps}. {_SECRETS_FIRST}"
            raise command_error(ExitCode.SERVER_ERROR, f"{error}. {steps}") from None
        except NotPossible as error:
            raise command_error(ExitCode.SERVER_ERROR, f"{error}. See also {export}") from None

    plan = make_plan()
    _print_decisions(
        [*plan.decisions, *left_out], [text_of(history.prefix) + prefix for prefix in unknown]
    )
    records = [_json_record(each, history.prefix) for each in (*plan.decisions, *left_out)]
    write_json({"revision": state.revision, "plan": records})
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
        if not is_namespace:
            reason = f"dependents of {printable(root)} may be missing, because {reason}"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if left_out:
        kinds = ", ".join(sorted({printable(each.object.resource) for each in left_out}))
        reason = f"dependents of {printable(root)} may be missing among the deleted {kinds}"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def _other_dependents(
    root: Object, state: State, planned: Sequence[Object], present: StoredPresent
) -> list[Decision]:
    """Lists the missing objects that may have gone with `root`, but do not name it as an owner."""
    keys = {each.key for each in planned}
    plural, _, group = root.name.partition(".")
    defined = f"{group}/{plural}" if root.resource == DEFINITIONS else None
    decisions = []
    for each in state.objects.values():
        if each.key in keys or present.has(each):
            continue
        if each.resource == defined:
            note = "it went with its definition: undelete it"
        elif not each.document:
            note = "it is encrypted or unreadable, and may be a dependent: if so, undelete it"
        else:
            continue
        where = f" with --namespace {shell_word(each.namespace)}" if each.namespace else ""
        decisions.append(Decision(each, Action.CANNOT, f"{note} by its name{where}"))
    return decisions


def _read_state(
    session: Session, history: History, backup: Backup | None, selection: Selection, moment: Moment
) -> State:
    if backup is None:
        return history.state(selection, moment)
    state = state_in(backup, history.prefix, selection, moment)
    _require_same_cluster(state, StoredPresent(session.v3, history.prefix))
    _require_same_past(state, history, selection)
    return state


def _saving_secrets(namespace: str, revision: int) -> str:
    options = f"-n {shell_word(namespace)} --at {revision}"
    return (
        "The old Secrets leave the history within minutes, so save them at once: `vardctl"
        f" kubernetes export {options} --show-secrets > FILE`. For an encrypted one, do step 1,"
        " save and delete any new Secret of its name, run `vardctl kubernetes undelete secret NAME"
        f" {options}`, and save that with kubectl"
    )


def _require_same_cluster(state: State, present: StoredPresent) -> None:
    """Raises CommandError if the backup is of another Kubernetes cluster.

    Staging has the same namespaces as production, but other Secrets.
    """
    ours = present.get(CLUSTER_IDENTITY)
    theirs = state.identity
    if not (ours and theirs and (ours.uid or ours.value) == (theirs.uid or theirs.value)):
        reason = "--backup is of another Kubernetes cluster: its namespace kube-system differs"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def _require_same_past(state: State, history: History, selection: Selection) -> None:
    """Raises CommandError if the backup's objects contradict the key history.

    A copy of the cluster has the same kube-system, but other writes at the same revisions.
    """
    scan = history.since(selection, Moment(revision=state.revision))
    try:
        recorded = by_key(scan.objects())
    except CommandError:  # etcd has no history, and --at with --backup needs none.
        recorded = None
    if recorded is None or not scan.is_complete:
        echo_error("No history confirms --backup: be sure that it is not of a copy of this cluster")
        return
    ours, theirs = (
        {(stored.key, stored.revision, stored.value) for stored in objects.values()}
        for objects in (recorded, state.objects)
    )
    for key, _, _ in sorted(ours ^ theirs):
        if not key.startswith(tuple(scan.unknown)):
            raise command_error(
                ExitCode.SERVER_ERROR,
                f"--backup is of a copy of this cluster: its {printable(key)} differs at revision"
                f" {state.revision}. Give another location or --cluster, or use `export`",
            )


def _keys(plan: Plan, action: Action) -> set[str]:
    return {decision.object.key for decision in plan.decisions if decision.action is action}


def _print_decisions(decisions: Sequence[Decision], unknown: Sequence[str] = ()) -> None:
    """Prints the decisions as a table, with the problems last, where the prompt is."""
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


def _json_record(decision: Decision, prefix: bytes) -> dict[str, str]:
    return {
        "action": decision.action.name.lower(),
        "key": text_of(prefix) + decision.object.key,
        "reason": decision.note,
    }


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
    """Writes the objects of the plan that was `shown`.

    Plans again after the prompt and after each conflict. Controllers write too. That may take
    objects out of the plan, but never adds one.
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
    except ClientError, KeyboardInterrupt:
        echo_error("Only a part may be restored: run this again for the rest")
        raise
    reason = "the cluster has changed since the plan was shown: run this again for what is left"
    raise command_error(ExitCode.SERVER_ERROR, reason)
