"""Reads Kubernetes objects as they were, from the key history or from a continuous backup."""

from collections.abc import Sequence
from typing import NamedTuple

from vard_http._kubernetes.objects import CLUSTER_IDENTITY, Object, by_key
from vard_http._undo.moments import States
from vard_http._vardctl.apis.backups import Backup
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.times import locate_time, several_states
from vard_http._vardctl.apis.v3.ranges import KeyRange
from vard_http._vardctl.commands.data.diff import reject_future
from vard_http._vardctl.commands.kubernetes.scan import Scan, Selection
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http.client import v3
from vard_http.client._tree import text_of


class State(NamedTuple):
    objects: dict[str, Object]
    revision: int
    unknown: Sequence[str] = ()
    identity: Object | None = None
    """The CLUSTER_IDENTITY of a backup."""


class History:
    """Reads past Kubernetes objects from the key history.

    Its methods raise CommandError and ClientError.
    """

    def __init__(self, client: v3.Client, prefix: bytes) -> None:
        self._client = client
        self.prefix = prefix

    def since(self, selection: Selection, moment: Moment) -> Scan:
        return Scan(self._client, self.prefix, selection, moment)

    def locate(self, moment: Moment) -> States:
        """Returns the states that a moment can stand for."""
        reject_future(moment, None)
        if moment.revision is not None:
            return States(moment.revision, moment.revision)
        # If the history cannot be read, the scan says why.
        return locate_time(self._client.call, 3, self.prefix, moment) or States(0, 0)

    def state(self, selection: Selection, moment: Moment) -> State:
        first, last = self.locate(moment)
        scan = self.since(selection, Moment(first))
        if last > first:
            changes = self.since(selection, Moment(first, until=last)).changes()
            if changed_at := [change.new.object.revision for change in changes]:
                raise several_states(first, changed_at)
        objects = by_key(scan.objects())
        if not scan.is_complete:
            reason = f"{scan.reach}; for an earlier moment, give --backup"
            raise command_error(ExitCode.SERVER_ERROR, reason)
        reject_future(moment, scan.revision)
        return State(objects, scan.revision, scan.unknown)


def state_in(backup: Backup, prefix: bytes, selection: Selection, moment: Moment) -> State:
    """Returns the selected objects as the backup has them at `moment`. Raises CommandError."""
    with backup.state_at(moment) as opened:
        stored = (
            Object(text_of(kv.key.removeprefix(prefix)), kv.value, kv.revision, kv.created)
            for kv in opened.v3_keys(*KeyRange.of_prefix(prefix))
        )
        objects = by_key(
            each for each in stored if each.key == CLUSTER_IDENTITY or selection.includes(each)
        )
    selected = by_key(filter(selection.includes, objects.values()))
    return State(selected, opened.revision, identity=objects.get(CLUSTER_IDENTITY))
