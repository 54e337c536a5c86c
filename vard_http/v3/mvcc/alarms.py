"""Alarms of the cluster: each stops writes on all members until somebody takes it back.

| alarm | who raises it | what is refused |
| --- | --- | --- |
| NOSPACE | a member without room, or anybody | what adds to the store |
| CORRUPT | the leader, for a member whose data differ, or anybody | all writes |

They are kept as facts beside the store's rows, `alarm/TYPE/MEMBER`.
"""

from collections.abc import Callable, Iterable
from typing import Final

from vard_http.v3.mvcc.errors import TOO_MANY_REQUESTS
from vard_http.v3.pb import messages
from vard_http.v3.pb.messages import AlarmAction, AlarmMember, AlarmResponse

MAX_ALARMS: Final = 1000

_ALARM_PREFIX: Final = "alarm/"


class AlarmStore:
    """Those that are raised, as pairs of type and member."""

    def __init__(self, set_metadata: Callable[[str, bytes | None], None]) -> None:
        """`set_metadata` keeps a fact."""
        self._set_metadata = set_metadata
        self.raised: set[tuple[int, int]] = set()

    def load(self, metadata: Iterable[str]) -> None:
        for name in metadata:
            if name.startswith(_ALARM_PREFIX):
                kind, member = map(int, name.removeprefix(_ALARM_PREFIX).split("/"))
                self.raised.add((kind, member))

    def metadata(self) -> dict[str, bytes]:
        """All that is kept."""
        return {f"{_ALARM_PREFIX}{kind}/{member}": b"" for kind, member in self.raised}

    def has(self, kind: messages.AlarmType) -> bool:
        return any(kind == raised for raised, _ in self.raised)

    def members(self, kind: messages.AlarmType) -> set[int]:
        """Return the members for which `kind` is raised."""
        return {member for raised, member in self.raised if raised == kind}

    def execute(self, request: messages.AlarmRequest) -> AlarmResponse:
        """The alarms that are asked for, or the one that is raised or taken back.

        Raises StatusError if there are too many: nobody checks whose they are.
        """
        one = request.alarm, request.memberID
        found = [one]
        if request.action == AlarmAction.ACTIVATE:
            if len(self.raised) >= MAX_ALARMS:
                raise TOO_MANY_REQUESTS.error()
            self.raised.add(one)
            self._set_metadata(f"{_ALARM_PREFIX}{one[0]}/{one[1]}", b"")
        elif request.action == AlarmAction.DEACTIVATE:
            found = [one] if one in self.raised else []
            self.raised.discard(one)
            self._set_metadata(f"{_ALARM_PREFIX}{one[0]}/{one[1]}", None)
        else:
            found = sorted(each for each in self.raised if request.alarm in (0, each[0]))
        return AlarmResponse(
            alarms=[AlarmMember(memberID=member, alarm=kind) for kind, member in found]
        )
