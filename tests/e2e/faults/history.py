"""The history that a campaign's clients record and the checks read."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from tests.e2e.faults.register import Request, Result
from tests.harness.linearizability import Operation

RegisterOperation = Operation[Request, Result]


class Record(Struct, frozen=True):
    """Records one register operation. Times are seconds since the campaign started."""

    client: str
    member: str
    operation: RegisterOperation


class UniqueWrite(Struct, frozen=True):
    """Records a write to a key that is never written again.

    `index` is 0 if the write was not acknowledged. For an in-order key, `parent` is its directory,
    and `key` is its full name once the write is acknowledged.
    """

    key: str
    value: str
    invoked: float
    returned: float | None
    index: int = 0
    parent: str = ""


class Hold(Struct, frozen=True):
    """Records an acquired lock. `fence` is the index of the acquisition.

    The lock is held until `expires`, unless the holder began to release it at `released`.
    """

    holder: str
    fence: int
    acquired: float
    expires: float
    released: float | None = None


class Event(Struct, frozen=True):
    """Records an event that a watcher received."""

    index: int
    action: str
    key: str
    value: str | None

    @classmethod
    def parse(cls, line: bytes) -> Event:
        raw: dict[str, Any] = msgspec.json.decode(line)
        node = raw["node"]
        return cls(node["modifiedIndex"], raw["action"], node["key"], node.get("value"))


class WatchLog(Struct):
    """Records the events that one watcher received from index `since` on, in order.

    Each pair in `gaps` is an index range that it missed because the history was cleared (error
    401).
    """

    watcher: str
    since: int
    events: list[Event] = []
    gaps: list[tuple[int, int]] = []
    reached: int = 0
    reconnects: int = 0


class History(Struct):
    """Holds everything that the clients observed."""

    records: list[Record] = []
    unique_writes: list[UniqueWrite] = []
    holds: list[Hold] = []
    long_holds: dict[str, list[Hold]] = {}
    """The holds of the clients in holders.py, by lock."""
    watched: list[WatchLog] = []
    unexpected_responses: list[str] = []
    """These are responses that no request of a campaign should ever get."""

    def store(self, directory: Path) -> None:
        """Writes one JSON Lines file for each kind of record."""
        directory.mkdir(exist_ok=True)
        _lines(directory / "registers.jsonl", self.records)
        _lines(directory / "unique-writes.jsonl", self.unique_writes)
        _lines(directory / "locks.jsonl", self.holds)
        _lines(directory / "long-holds.jsonl", self.long_holds.items())
        _lines(directory / "watches.jsonl", self.watched)
        _lines(directory / "unexpected-responses.jsonl", self.unexpected_responses)


def _lines(path: Path, items: Iterable[object]) -> None:
    with path.open("wb") as file:
        for item in items:
            file.write(msgspec.json.encode(item) + b"\n")
