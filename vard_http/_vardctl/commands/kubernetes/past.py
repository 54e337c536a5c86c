"""Reads Kubernetes objects as they were, from the key history or from a continuous backup."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from vard_http._backup.errors import TransferError
from vard_http._kubernetes.objects import CLUSTER_IDENTITY, Object, by_key
from vard_http._undo.moments import States
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.times import locate_time, several_states
from vard_http._vardctl.commands.data.diff import reject_future
from vard_http._vardctl.commands.kubernetes.scan import Scan, Selection
from vard_http._vardctl.output.console import ExitCode, command_error, echo_error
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


class Backup(NamedTuple):
    location: str
    identities: Sequence[Path]
    cluster: str

    def state(self, prefix: bytes, selection: Selection, moment: Moment) -> State:
        """Returns the selected objects as the backup has them at `moment`. Raises CommandError."""
        from vard_http._backup.recovery.keys import (
            read_keys,  # This imports most of the server.
        )
        from vard_http._backup.recovery.target import Target

        def is_wanted(key: bytes) -> bool:
            candidate = Object(text_of(key.removeprefix(prefix)), b"")
            return key.startswith(prefix) and (
                candidate.key == CLUSTER_IDENTITY or selection.includes(candidate)
            )

        time_ns = int(moment.at * NANOSECONDS_PER_SECOND) if moment.revision is None else None
        target = Target(moment.revision, time_ns)
        try:
            revision, keys = read_keys(*self, target, is_wanted, echo_error)
        except (TransferError, OSError) as error:
            # The advice is worded for `vard-http restore`. --at takes the values of both its flags.
            reason = re.sub(r"--to-(revision|time)\b", "--at", str(error))
            raise command_error(ExitCode.SERVER_ERROR, f"--backup: {reason}") from error
        objects = by_key(
            Object(text_of(key.removeprefix(prefix)), kv.value, kv.modified, kv.created)
            for key, kv in keys.items()
        )
        selected = by_key(filter(selection.includes, objects.values()))
        return State(selected, revision, identity=objects.get(CLUSTER_IDENTITY))
