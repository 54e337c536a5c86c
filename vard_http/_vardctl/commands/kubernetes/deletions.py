"""Finds in the key history the moment to which an undelete returns."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from vard_http._kubernetes.objects import NAMESPACES, Object
from vard_http._kubernetes.undelete import Present
from vard_http._util.formatting import pluralize
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.commands.kubernetes.options import (
    find_object,
    means_namespace,
    printable,
)
from vard_http._vardctl.commands.kubernetes.past import History, State
from vard_http._vardctl.commands.kubernetes.scan import Change, Selection
from vard_http._vardctl.output.console import CommandError, ExitCode, command_error, echo_error
from vard_http._vardctl.output.formatting import format_time

_LOOK_BACK_SECONDS: Final = 120
"""`kubectl delete -f` and Helm may delete a namespace's objects this long before the namespace."""


def before_deletion(history: History, kind: str, name: str, namespace: str) -> Moment:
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


def before_uninstall(
    history: History, present: Present, namespace: str, read_state: Callable[[Moment], State]
) -> State | None:
    """Returns the state before the last deletions in a namespace that was never deleted itself.

    If it was, that state is only mentioned, because a second run must continue the first. Raises
    CommandError.
    """
    changes = history.since(Selection(name=namespace), Moment(revision=0)).changes()
    own = [
        change
        for change in changes
        if change.subject.resource == NAMESPACES and change.action != "updated"
    ]
    if all(change.action == "created" for change in own):
        return _guess_state(history, present, namespace, 0, read_state)
    if own[-1].action == "created":
        with suppress(CommandError):
            _guess_state(history, present, namespace, own[-1].new.object.revision, read_state)
    return None


def _guess_state(
    history: History,
    present: Present,
    namespace: str,
    since: int,
    read_state: Callable[[Moment], State],
) -> State | None:
    """Returns and mentions the state before the namespace's last burst of deletions, if any.

    It is a guess, because nothing records which deletions belong together.
    """
    changes = history.since(Selection(namespace), Moment(revision=since)).changes()
    # Pods and Jobs come and go all the time.
    deletions = _lasting_deletions(
        change for change in changes if change.subject.resource not in ("pods", "jobs")
    )
    if not deletions:
        return None
    recent = _last_burst(deletions)
    state = read_state(Moment(revision=recent[0].new.object.revision - 1))
    # Helm first marks its record of the release, and would refuse to upgrade one with that mark.
    if marked := [
        stored.revision for stored in state.objects.values() if _was_uninstalled(stored, present)
    ]:
        earlier = read_state(Moment(revision=max(marked) - 1))
        # If one of the objects is newer, the mark is from an earlier attempt.
        if all(deletion.subject.key in earlier.objects for deletion in recent):
            state = earlier
    echo_error(
        f"The namespace exists, but has lost {pluralize(len(recent), 'object', 'objects')}, as by"
        f" `helm uninstall`, beginning with {printable(recent[0].subject)} at"
        f" {_describe(recent[0])}. To undo that, give --at {state.revision}"
    )
    return state


def _last_burst(deletions: Sequence[Change]) -> Sequence[Change]:
    """Returns the deletions from the first one that may be shortly before the last."""
    end_times = [deletions[-1].new.at]
    start = len(deletions) - 1
    for position in reversed(range(start)):
        at = deletions[position].new.at
        if at > max(end_times) + _LOOK_BACK_SECONDS:
            end_times.append(at)  # Another clock has stamped it, by which the burst ends later.
        if any(abs(at - end) <= _LOOK_BACK_SECONDS for end in end_times):
            start = position
    return deletions[start:]


def _was_uninstalled(record: Object, present: Present) -> bool:
    """Returns whether an object is Helm's record of an uninstall that has since gone on.

    A record that still has the mark may be of another release, which is stuck since long.
    """
    labels = [record.get("metadata", "labels", name) for name in ("owner", "status")]
    if labels != ["helm", "uninstalling"]:
        return False
    current = present.get(record.key)
    return current is None or current.revision != record.revision


def _lasting_deletions(changes: Iterable[Change]) -> list[Change]:
    """Returns the deletions of objects without an owner or a successor, oldest first.

    An undeleted object still counts, so that a second run finds the same moment.
    """
    latest: dict[str, Change] = {}
    for change in changes:
        if change.action == "created" and not change.is_undelete:
            latest.pop(change.subject.key, None)
        elif _begins_deletion(change) and not change.subject.owners:
            latest[change.subject.key] = change
    return sorted(latest.values(), key=lambda change: change.new.object.revision)


def _begins_deletion(change: Change) -> bool:
    """Returns whether a change is the first step of an object's deletion.

    With finalizers, a deletion begins as an update, and the key is deleted much later.
    """
    was_whole = change.old is not None and not change.old.is_terminating
    return was_whole and change.action in ("deleting", "deleted")


def _report_preceding_deletions(history: History, deletion: Change) -> None:
    since = Moment(revision=0, until=deletion.new.object.revision - 1)
    changes = history.since(Selection(deletion.subject.name), since).changes()
    if latest := _last_burst([*_lasting_deletions(changes), deletion])[:-1]:
        first = latest[0]
        echo_error(
            f"{pluralize(len(latest), 'object', 'objects')} had been deleted shortly before,"
            f" beginning with {printable(first.subject)}: to include those, {_at_option(first)}"
        )


def _describe(change: Change) -> str:
    revision = f"revision {change.new.object.revision}"
    return f"{format_time(change.new.at)}, {revision}" if change.new.at else revision


def _at_option(change: Change) -> str:
    return f"give --at {change.new.object.revision - 1}"
