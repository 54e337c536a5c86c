"""The campaign's v2 clients, which read and write keys and record results."""

import asyncio
import random
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, Final

from msgspec import Struct

from tests.e2e.faults.history import History, Record, UniqueWrite
from tests.e2e.faults.http import Connection, NoResponse, NotSent, parsed
from tests.e2e.faults.register import Kind, Request, Result, State
from tests.harness.clients.http1 import Response
from tests.harness.linearizability import Operation
from vard_http._replica import DiskFull
from vard_http._statemachine.mvcc.errors import (
    NOT_FOUND,
    OUT_OF_RANGE,
    RESOURCE_EXHAUSTED,
    UNAVAILABLE,
    UNKNOWN,
)

KEYS: Final = 4
OPERATIONS_PER_KEY: Final = 60
"""A new key is used after this many operations, to bound the linearizability search."""

REJECTION_CODES: Final = frozenset({100, 101, 105})
NO_OP_STATUSES: Final = frozenset({NOT_FOUND, OUT_OF_RANGE})
"""These v3 statuses mean that a lease had expired or a revision was already compacted."""
UNKNOWN_OUTCOME_STATUSES: Final = frozenset({UNKNOWN, RESOURCE_EXHAUSTED, UNAVAILABLE})
_COMPARED: Final = re.compile(r"\[(\S*) != (\S*)\]")


class ClientContext(Struct):
    """Holds what all clients share: the members' client ports by name, and the history."""

    ports: Mapping[str, int]
    history: History
    started: float
    pause: float = 0.02
    """A client waits this many seconds between operations, on average."""
    quorum_reads: bool = True
    connection_types: tuple[type, ...] = (Connection,)
    """Clients take turns in choosing one of these, and keep it."""
    clients: int = 0

    def now(self) -> float:
        return time.monotonic() - self.started


class Client(ABC):
    """Uses one member at a time, and switches to another after an error or at random."""

    def __init__(self, name: str, context: ClientContext, seed: int) -> None:
        self.name = name
        self.context = context
        self.rng = random.Random(f"{seed} {name}")
        self._member = self.rng.choice(list(context.ports))
        self._connect = context.connection_types[context.clients % len(context.connection_types)]
        context.clients += 1
        self.connection = self._connect(context.ports[self._member])

    @property
    def member(self) -> str:
        return self._member

    async def run(self, stop: asyncio.Event) -> None:
        """Runs operations until `stop` is set."""
        while not stop.is_set():
            try:
                await self.work()
            except NotSent:
                self.switch_member()
            await asyncio.sleep(self.rng.random() * 2 * self.context.pause)
        self.connection.close()

    @abstractmethod
    async def work(self) -> None:
        """Runs one operation."""

    def switch_member(self) -> None:
        """Reconnects to a random member."""
        self.connection.close()
        self._member = self.rng.choice(list(self.context.ports))
        self.connection = self._connect(self.context.ports[self._member])

    async def request_v2(
        self, method: str, target: str, fields: Mapping[str, object] | None = None
    ) -> tuple[int, Any, Response] | None:
        """Returns the error code or 0, the JSON body and the response. Raises NotSent.

        Returns None if the outcome is unknown.
        """
        try:
            response = await self.connection.request(method, target, fields)
        except NoResponse:
            self.switch_member()
            return None
        body = parsed(response)
        if response.status in (200, 201):
            return 0, body, response
        code = body.get("errorCode")
        if code in REJECTION_CODES:
            return code, body, response
        if code != 300:
            self.context.history.unexpected_responses.append(
                f"{method} {target}: {response.status} {body}"
            )
        self._leave_full_member(response)
        return None

    async def call(self, path: str, **message: object) -> Any:
        """Returns the v3 response, {} for a no-op, or None if unknown. Raises NotSent."""
        try:
            response = await self.connection.request("POST", f"/v3/{path}", message)
        except NoResponse:
            self.switch_member()
            return None
        result = parsed(response)
        if response.status == 200:
            return result
        if b"database space exceeded" in response.body:
            raise NotSent("the quota has rejected it")  # The checks fail if it had an effect.
        error = result.get("error")  # a stream reports an object
        code = error["grpc_code"] if isinstance(error, dict) else result.get("code")
        if code in NO_OP_STATUSES:
            return {}
        if code not in UNKNOWN_OUTCOME_STATUSES:
            self.context.history.unexpected_responses.append(
                f"{path} {message}: {response.status} {result}"
            )
        self._leave_full_member(response)
        return None

    def _leave_full_member(self, response: Response) -> None:
        """Leaves a member whose disk is full.

        It fails every request immediately, and too many unknown outcomes make the history
        uncheckable.
        """
        if DiskFull().cause in response.body:
            self.switch_member()


class RegisterClient(Client):
    """Reads and writes a few keys with every kind of request in the API."""

    directory = "registers"
    _WEIGHTS: Final[Mapping[Kind, int]] = {
        "read": 40,
        "put": 20,
        "cas_value": 12,
        "cas_index": 12,
        "create": 8,
        "cad_value": 4,
        "delete": 4,
    }

    def __init__(
        self, name: str, context: ClientContext, seed: int, counts: dict[int, int]
    ) -> None:
        """`counts` is shared by all clients, and counts the operations on each key slot."""
        super().__init__(name, context, seed)
        self._counts = counts
        self._seen: dict[str, tuple[str, int]] = {}
        self._writes = 0

    async def work(self) -> None:
        slot = self.rng.randrange(KEYS)
        self._counts[slot] = self._counts.get(slot, 0) + 1
        key = f"{self.directory}/{self._counts[slot] // OPERATIONS_PER_KEY}-{slot}"
        request = self._choose(key)
        invoked = self.context.now()
        member = self.member
        result = await self.attempt(key, request)
        returned = self.context.now() if result is not None else None
        if result is not None:
            self._remember(key, request, result)
        elif request.kind == "read":
            return
        operation = Operation(key, invoked, returned, request, result)
        self.context.history.records.append(Record(self.name, member, operation))
        if self.rng.random() < 0.1:
            self.switch_member()

    async def attempt(self, key: str, request: Request) -> Result | None:
        """Sends a request. Returns None if the outcome is unknown. Raises NotSent."""
        outcome = await self.request_v2(*self._wire(key, request))
        return None if outcome is None else parse_result(request.kind, *outcome[:2])

    def _choose(self, key: str) -> Request:
        kinds, weights = zip(*self._WEIGHTS.items(), strict=True)
        kind: Kind = self.rng.choices(kinds, weights)[0]
        self._writes += 1
        value = f"{self.name}.{self._writes}"
        if kind in ("read", "delete"):
            return Request(kind)
        if kind in ("put", "create"):
            return Request(kind, value)
        seen = self._seen.get(key)
        if seen is None:
            return Request("put", value)
        return Request(kind, value if kind != "cad_value" else "", seen[0], seen[1])

    def _wire(self, key: str, request: Request) -> tuple[str, str, Mapping[str, object] | None]:
        target = f"/v2/keys/{key}"
        match request.kind:
            case "read":
                return "GET", target + ("?quorum=true" if self.context.quorum_reads else ""), None
            case "delete":
                return "DELETE", target, None
            case "cad_value":
                return "DELETE", f"{target}?prevValue={request.expected}", None
            case "create":
                return "PUT", target, {"value": request.value, "prevExist": "false"}
            case "cas_value":
                return "PUT", target, {"value": request.value, "prevValue": request.expected}
            case "cas_index":
                return "PUT", target, {"value": request.value, "prevIndex": request.expected_index}
        return "PUT", target, {"value": request.value}

    def _remember(self, key: str, request: Request, result: Result) -> None:
        if result.code == 0 and request.kind == "read" and result.before is not None:
            self._seen[key] = result.before
        elif result.code == 0 and request.value:
            self._seen[key] = (request.value, result.index)


def parse_result(kind: Kind, code: int, body: Any) -> Result:
    """Extracts the register's result from a response."""
    if code == 101:
        compared = _COMPARED.search(body["cause"])
        return Result(code, actual=compared[2] if compared else "")
    if code:
        return Result(code)
    node = body["node"]
    if kind == "read":
        return Result(before=(node["value"], node["modifiedIndex"]))
    before: State = None
    if previous := body.get("prevNode"):
        before = (previous["value"], previous["modifiedIndex"])
    return Result(index=node["modifiedIndex"], before=before)


class UniqueWriteClient(Client):
    """Writes keys that are never written again, half of them with POST."""

    def __init__(self, name: str, context: ClientContext, seed: int) -> None:
        super().__init__(name, context, seed)
        self._number = 0

    async def work(self) -> None:
        self._number += 1
        value = f"{self.name}.{self._number}"
        posting = self.rng.random() < 0.5
        parent = f"/queues/{self.rng.randrange(2)}" if posting else ""
        key = parent or f"/kept/{self.name}/{self._number}"
        invoked = self.context.now()
        method = "POST" if posting else "PUT"
        outcome = await self.request_v2(method, f"/v2/keys{key}", {"value": value})
        if outcome is None:
            write = UniqueWrite(key, value, invoked, None, 0, parent)
        elif outcome[0]:
            self.context.history.unexpected_responses.append(f"{method} {key}: {outcome[1]}")
            return
        else:
            node = outcome[1]["node"]
            returned = self.context.now()
            index = node["modifiedIndex"]
            write = UniqueWrite(node["key"], value, invoked, returned, index, parent)
        self.context.history.unique_writes.append(write)
