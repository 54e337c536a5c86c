"""Stores the cluster's alarms. An alarm blocks writes on all members until disarmed.

| alarm | raised by | rejects |
| --- | --- | --- |
| NOSPACE | a member that is out of space, or a client | writes that grow the store |
| CORRUPT | the leader, for a member whose data differs, or a client | all writes |

Each alarm is persisted in the store's metadata, under the name `alarm/TYPE/MEMBER`.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from vard_http._protobuf import messages
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._protobuf.messages import AlarmAction, AlarmMember, AlarmResponse, AlarmType
from vard_http._statemachine.mvcc.errors import TOO_MANY_REQUESTS

MAX_ALARMS: Final = 1000
"""It decides whether an entry takes effect, so it is part of the log format."""

_ALARM_PREFIX: Final = "alarm/"


class AlarmStore:
    """Holds the active alarms in `raised`, as pairs of alarm type and member ID."""

    def __init__(self, set_metadata: Callable[[str, bytes | None], None]) -> None:
        """Creates an empty store that persists its changes through `set_metadata`."""
        self._set_metadata = set_metadata
        self.raised: set[tuple[int, int]] = set()

    def load(self, metadata: Iterable[str]) -> None:
        """Restores the alarms from the names in the store's metadata."""
        for name in metadata:
            if name.startswith(_ALARM_PREFIX):
                kind, member = map(int, name.removeprefix(_ALARM_PREFIX).split("/"))
                self.raised.add((kind, member))

    def metadata(self) -> dict[str, bytes]:
        """Returns the metadata entries of all active alarms."""
        return {_metadata_name(kind, member): b"" for kind, member in self.raised}

    def has(self, kind: AlarmType) -> bool:
        """Returns whether an alarm of this type is active for any member."""
        return any(kind == raised for raised, _ in self.raised)

    def members(self, kind: AlarmType) -> set[int]:
        """Returns the members for which an alarm of this type is active."""
        return {member for raised, member in self.raised if raised == kind}

    def execute(self, request: messages.AlarmRequest) -> AlarmResponse:
        """Activates, deactivates or lists alarms, and returns the alarms concerned.

        Raises StatusError beyond MAX_ALARMS. The limit is needed because the member ID in a request
        is not checked against the cluster's members.
        """
        alarm = (request.alarm, request.memberID)
        if request.action == AlarmAction.ACTIVATE:
            if len(self.raised) >= MAX_ALARMS:
                raise TOO_MANY_REQUESTS.error()
            alarms = [alarm]
            self.raised.add(alarm)
            self._set_metadata(_metadata_name(*alarm), b"")
        elif request.action == AlarmAction.DEACTIVATE:
            alarms = [alarm] if alarm in self.raised else []
            self.raised.discard(alarm)
            self._set_metadata(_metadata_name(*alarm), None)
        else:
            # The type NONE lists alarms of every type.
            alarms = sorted(
                (kind, member)
                for kind, member in self.raised
                if request.alarm in (AlarmType.NONE, kind)
            )
        return AlarmResponse(
            alarms=[AlarmMember(memberID=member, alarm=kind) for kind, member in alarms]
        )


def without_hand_back_fence(metadata: Mapping[str, bytes]) -> dict[str, bytes]:
    """Returns `metadata` without the alarms with which a hand-back fences a cluster.

    A fence is of one cluster. No hand-back would remove it from a restored one.
    """
    return {
        name: value
        for name, value in metadata.items()
        if not (name.startswith(_ALARM_PREFIX) and is_hand_back_fence(int(name.split("/")[-1])))
    }


def _metadata_name(kind: int, member: int) -> str:
    return f"{_ALARM_PREFIX}{kind}/{member}"
