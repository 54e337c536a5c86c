"""Names the alarms of a backup, with which a restored cluster would reject writes."""

from collections.abc import Iterable
from typing import Final

from vard_http._protobuf.messages import AlarmType
from vard_http._statemachine.appliers import chunk_kind, decode_chunk
from vard_http._statemachine.mvcc.alarms import AlarmStore, without_hand_back_fence
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import metadata_names

_EFFECTS: Final = {
    AlarmType.CORRUPT.name: (
        "rejects v3 writes. The members' data differed, or a standby was taking over. Check the"
        " keys, or use an earlier backup. To accept this data, start the members and run"
        " `vardctl alarm disarm`"
    ),
    AlarmType.NOSPACE.name: (
        "rejects v3 writes that add data. Start the members, make room with `vardctl compact` or a"
        " higher --quota-backend-bytes, and run `vardctl alarm disarm`"
    ),
}


def alarms_among(metadata: Iterable[str]) -> list[str]:
    """Returns the names of the alarms that a restore keeps, given those of a store's metadata."""
    alarms = AlarmStore(lambda name, value: None)
    alarms.load(without_hand_back_fence(dict.fromkeys(metadata, b"")))
    return [name for name in _EFFECTS if alarms.has(AlarmType[name])]


def alarms_in(chunks: Iterable[bytes]) -> list[str]:
    """Works like `alarms_among` for the chunks of a snapshot."""
    section = (decode_chunk(chunk) for chunk in chunks if chunk_kind(chunk) == V3Applier.kinds[0])
    return alarms_among(metadata_names(section))


def describe_alarm(name: str) -> str:
    """Says what an alarm does to a restored cluster, and how to clear it."""
    return f"{name} alarm, so a cluster with this data {_EFFECTS[name]}"
