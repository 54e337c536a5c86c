"""The clients that write until a power cut, and know what must survive it."""

import asyncio
import random
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct

from tests.e2e.faults import v3
from tests.e2e.faults.http import Connection, NoResponse, NotSent, parsed, send_request
from tests.e2e.faults.members import Member
from tests.harness.clients.v3 import to_base64

CLIENTS: Final = 4
KEYS: Final = 30
FLAGS: Final = ("--snapshot-count=100", "--history-bytes=100000")
"""The limits are so low that the log and the key history are trimmed all the time."""
VALUE_BYTES: Final = (10, 500, 2000, 9000)
"""The larger two are shared by the log and the v3 rows, and the largest spans several pages."""
DELETE_PROBABILITY: Final = 0.2

Leaves = dict[str, tuple[str, int]]
"""Maps each key to its value, and the index or revision of its last write."""


class PowerCuts(Struct):
    """Summarizes a series of cuts. `violations` lists lost writes and failed starts."""

    cuts: int = 0
    at_start: int = 0
    at_stop: int = 0
    fresh: int = 0
    in_sync: int = 0
    """Counts the members that lost power during a sync."""
    ahead: int = 0
    """Counts the members that had applied a write from after their disk began to hang."""
    verified: int = 0
    acknowledged: int = 0
    compactions: int = 0
    dropped: int = 0
    torn: int = 0
    kept: int = 0
    names_dropped: int = 0
    violations: list[str] = []


class Writer:
    """Overwrites its keys in rotation, and tracks each key's acknowledged and possible values.

    Writers with an odd number use the v3 API, and also delete keys. None stands for an absent key.
    """

    def __init__(self, number: int, member: Member, rng: random.Random) -> None:
        self._name = f"c{number}"
        self._v3 = number % 2 == 1
        self._connection = Connection(member.port)
        self._rng = rng
        self._count = 0
        self.acknowledged = 0
        self.confirmed: dict[str, tuple[str, int] | None] = {}
        self.doubtful: dict[str, set[str | None]] = {}

    async def run(self) -> None:
        """Writes until the member dies."""
        try:
            while True:
                await self._write()
        except NotSent, NoResponse:
            return

    def forget(self) -> None:
        """Forgets all writes, because the member's data was deleted."""
        self.confirmed.clear()
        self.doubtful.clear()

    async def _write(self) -> None:
        self._count += 1
        key = f"/{'v3' if self._v3 else 'power'}/{self._name}-{self._count % KEYS}"
        if self._v3 and self._rng.random() < DELETE_PROBABILITY:
            await self._delete(key)
        else:
            await self._put(key)
        self.doubtful[key].clear()
        self.acknowledged += 1

    async def _delete(self, key: str) -> None:
        self.doubtful.setdefault(key, set()).add(None)
        await _call_v3(self._connection, "kv/deleterange", key=to_base64(key))
        self.confirmed[key] = None

    async def _put(self, key: str) -> None:
        value = f"{self._count} " + "x" * self._rng.choice(VALUE_BYTES)
        self.doubtful.setdefault(key, set()).add(value)
        if self._v3:
            fields = {"key": to_base64(key), "value": to_base64(value)}
            response = await self._connection.request("POST", "/v3/kv/put", fields)
        else:
            response = await self._connection.request("PUT", f"/v2/keys{key}", {"value": value})
        if response.status not in (200, 201):
            raise NoResponse(f"{response}")
        body = parsed(response)
        index = body["header"]["revision"] if self._v3 else body["node"]["modifiedIndex"]
        self.confirmed[key] = (value, int(index))

    def losses(self, leaves: Mapping[str, tuple[str, int]]) -> list[str]:
        """Returns the keys that have neither their acknowledged value nor one sent after it.

        The values in `leaves` become the expected values from now on.
        """
        violations = []
        for key in self.confirmed.keys() | self.doubtful.keys():
            confirmed = self.confirmed.get(key)
            actual = leaves.get(key)
            later = (None if actual is None else actual[0]) in self.doubtful.get(key, ())
            rising = confirmed is None or actual is None or actual[1] > confirmed[1]
            if actual != confirmed and not (later and rising):
                violations.append(
                    f"{key} is {_short(actual)}, acknowledged was {_short(confirmed)}"
                )
            self.confirmed[key] = actual
            self.doubtful.get(key, set()).clear()
        return violations


async def _call_v3(connection: Connection, path: str, **fields: object) -> Any:
    """Returns the response to a v3 request. Raises NotSent or NoResponse unless it succeeds."""
    response = await connection.request("POST", f"/v3/{path}", fields)
    if response.status != 200:
        raise NoResponse(f"{response}")
    return parsed(response)


async def _compact_repeatedly(member: Member, result: PowerCuts) -> None:
    """Compacts up to the current revision and defragments, until the member dies."""
    connection = Connection(member.port)
    with suppress(NotSent, NoResponse):
        while True:
            # The put creates a revision that is not compacted yet.
            written = await _call_v3(connection, "kv/put", key=to_base64("/compactor"))
            await _call_v3(connection, "kv/compaction", revision=written["header"]["revision"])
            await _call_v3(connection, "maintenance/defragment")
            result.compactions += 1


async def run_clients(member: Member, writers: list[Writer], result: PowerCuts) -> None:
    """Writes and compacts until the member dies."""
    await asyncio.gather(_compact_repeatedly(member, result), *(writer.run() for writer in writers))


def _short(content: tuple[str, int] | None) -> str:
    return "absent" if content is None else f"{content[0][:12]!r} at {content[1]}"


async def read_leaves(member: Member, *, local: bool = False) -> Leaves:
    """Reads the writers' keys, without a quorum if `local`. Raises NotSent or NoResponse."""
    query = "" if local else "?quorum=true"
    response = await send_request(member.port, "GET", f"/v2/keys/power{query}", timeout=10)
    if response.status not in (200, 404):
        raise NoResponse(f"{response}")
    nodes: list[Any] = parsed(response)["node"].get("nodes", []) if response.status == 200 else []
    leaves = {node["key"]: (node["value"], node["modifiedIndex"]) for node in nodes}
    return leaves | await v3.read_prefix(member.port, "/v3/", "mod_revision", serializable=local)
