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

_ALARM: Final = "alarm/"


class Alarms:
    """Those that are raised, as pairs of type and member."""

    def __init__(self, keep: Callable[[str, bytes | None], None]) -> None:
        """`keep` keeps a fact."""
        self._keep = keep
        self.raised: set[tuple[int, int]] = set()

    def load(self, facts: Iterable[str]) -> None:
        for name in facts:
            if name.startswith(_ALARM):
                kind, member = map(int, name.removeprefix(_ALARM).split("/"))
                self.raised.add((kind, member))

    def facts(self) -> dict[str, bytes]:
        """All that is kept."""
        return {f"{_ALARM}{kind}/{member}": b"" for kind, member in self.raised}

    def has(self, kind: messages.AlarmType) -> bool:
        return any(kind == raised for raised, _ in self.raised)

    def members(self, kind: messages.AlarmType) -> set[int]:
        """Return the members for which `kind` is raised."""
        return {member for raised, member in self.raised if raised == kind}

    def carry_out(self, request: messages.AlarmRequest) -> AlarmResponse:
        """The alarms that are asked for, or the one that is raised or taken back.

        Raises StatusError if there are too many: nobody checks whose they are.
        """
        one = request.alarm, request.memberID
        found = [one]
        if request.action == AlarmAction.ACTIVATE:
            if len(self.raised) >= MAX_ALARMS:
                raise TOO_MANY_REQUESTS.error()
            self.raised.add(one)
            self._keep(f"{_ALARM}{one[0]}/{one[1]}", b"")
        elif request.action == AlarmAction.DEACTIVATE:
            found = [one] if one in self.raised else []
            self.raised.discard(one)
            self._keep(f"{_ALARM}{one[0]}/{one[1]}", None)
        else:
            found = sorted(each for each in self.raised if request.alarm in (0, each[0]))
        return AlarmResponse(
            alarms=[AlarmMember(memberID=member, alarm=kind) for kind, member in found]
        )
