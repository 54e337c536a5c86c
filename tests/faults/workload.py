"""Clients that read and write keys, and remember what they were told."""

from __future__ import annotations

import asyncio
import random
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, Final

from msgspec import Struct

from tests.faults.history import History, Record, UniqueWrite
from tests.faults.http import Connection, NoResponse, NotSent, parsed
from tests.faults.register import Kind, Request, Result, State
from tests.harness.http1 import Response
from tests.verification.linearizability import Operation
from vard_http.replica import DiskFull
from vard_http.v3.mvcc.errors import (
    NOT_FOUND,
    OUT_OF_RANGE,
    RESOURCE_EXHAUSTED,
    UNAVAILABLE,
    UNKNOWN,
)

KEYS: Final = 4
OPERATIONS_PER_KEY: Final = 60
"""Then a new key takes its place: a search over a history grows with its length."""

REJECTION_CODES: Final = frozenset({100, 101, 105})
NO_OP_STATUSES: Final = frozenset({NOT_FOUND, OUT_OF_RANGE})
"""Statuses of v3: a lease that has ended, a revision that was compacted before."""
UNKNOWN_OUTCOME_STATUSES: Final = frozenset({UNKNOWN, RESOURCE_EXHAUSTED, UNAVAILABLE})
_COMPARED: Final = re.compile(r"\[(\S*) != (\S*)\]")


class ClientContext(Struct):
    """What all clients of a campaign share: the members' client ports by name, and the history."""

    ports: Mapping[str, int]
    history: History
    started: float
    pause: float = 0.02
    """Seconds that a client rests after each operation, on average."""
    quorum_reads: bool = True

    def now(self) -> float:
        return time.monotonic() - self.started


class Client(ABC):
    """Speaks to one member at a time, and to another after trouble or at random."""

    def __init__(self, name: str, site: ClientContext, seed: int) -> None:
        self.name = name
        self.context = site
        self.rng = random.Random(f"{seed} {name}")
        self._member = self.rng.choice(list(site.ports))
        self.connection = Connection(site.ports[self._member])

    @property
    def member(self) -> str:
        return self._member

    async def run(self, stop: asyncio.Event) -> None:
        """Work until told to stop."""
        while not stop.is_set():
            try:
                await self.work()
            except NotSent:
                self.switch_member()
            await asyncio.sleep(self.rng.random() * 2 * self.context.pause)
        self.connection.close()

    @abstractmethod
    async def work(self) -> None:
        """One operation."""

    def switch_member(self) -> None:
        """Go to another member."""
        self.connection.close()
        self._member = self.rng.choice(list(self.context.ports))
        self.connection = Connection(self.context.ports[self._member])

    async def request_v2(
        self, method: str, target: str, fields: Mapping[str, object] | None = None
    ) -> tuple[int, Any, Response] | None:
        """Error code (0 if there is none), JSON and answer; None if nobody knows what happened.

        Raises NotSent.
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
        """What v3 answers, empty if there was nothing to do; None if nobody knows what happened.

        Raises NotSent.
        """
        try:
            response = await self.connection.request("POST", f"/v3/{path}", message)
        except NoResponse:
            self.switch_member()
            return None
        answer = parsed(response)
        if response.status == 200:
            return answer
        error = answer.get("error")  # that of a stream is an object
        code = error["grpc_code"] if isinstance(error, dict) else answer.get("code")
        if code in NO_OP_STATUSES:
            return {}
        if code not in UNKNOWN_OUTCOME_STATUSES:
            self.context.history.unexpected_responses.append(
                f"{path} {message}: {response.status} {answer}"
            )
        self._leave_full_member(response)
        return None

    def _leave_full_member(self, response: Response) -> None:
        """It fails each request at once, and too many unknown outcomes cannot be checked."""
        if DiskFull().cause in response.body:
            self.switch_member()


class RegisterClient(Client):
    """Reads and writes a few keys in all ways that the API has."""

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

    def __init__(self, name: str, site: ClientContext, seed: int, counts: dict[int, int]) -> None:
        """`counts` is shared by all clients: how often each key's place was used."""
        super().__init__(name, site, seed)
        self._counts = counts
        self._seen: dict[str, tuple[str, int]] = {}
        self._writes = 0

    async def work(self) -> None:
        place = self.rng.randrange(KEYS)
        self._counts[place] = self._counts.get(place, 0) + 1
        key = f"{self.directory}/{self._counts[place] // OPERATIONS_PER_KEY}-{place}"
        request = self._choose(key)
        invoked, member = self.context.now(), self.member
        answer = await self.attempt(key, request)
        returned = self.context.now() if answer is not None else None
        if answer is not None:
            self._remember(key, request, answer)
        elif request.kind == "read":
            return
        operation = Operation(key, invoked, returned, request, answer)
        self.context.history.records.append(Record(self.name, member, operation))
        if self.rng.random() < 0.1:
            self.switch_member()

    async def attempt(self, key: str, request: Request) -> Result | None:
        """Carry out a request; None if nobody knows what happened. Raises NotSent."""
        answered = await self.request_v2(*self._wire(key, request))
        return None if answered is None else parse_result(request.kind, *answered[:2])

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

    def _remember(self, key: str, request: Request, answer: Result) -> None:
        if answer.code == 0 and request.kind == "read" and answer.before is not None:
            self._seen[key] = answer.before
        elif answer.code == 0 and request.value:
            self._seen[key] = (request.value, answer.index)


def parse_result(kind: Kind, code: int, body: Any) -> Result:
    """What an answer says of the key."""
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
    """Writes keys that nobody writes again, half of them with POST."""

    def __init__(self, name: str, site: ClientContext, seed: int) -> None:
        super().__init__(name, site, seed)
        self._number = 0

    async def work(self) -> None:
        self._number += 1
        value = f"{self.name}.{self._number}"
        posting = self.rng.random() < 0.5
        parent = f"/queues/{self.rng.randrange(2)}" if posting else ""
        key = parent or f"/kept/{self.name}/{self._number}"
        invoked = self.context.now()
        method = "POST" if posting else "PUT"
        answered = await self.request_v2(method, f"/v2/keys{key}", {"value": value})
        if answered is None:
            promise = UniqueWrite(key, value, invoked, None, 0, parent)
        elif answered[0]:
            self.context.history.unexpected_responses.append(f"{method} {key}: {answered[1]}")
            return
        else:
            node = answered[1]["node"]
            returned, index = self.context.now(), node["modifiedIndex"]
            promise = UniqueWrite(node["key"], value, invoked, returned, index, parent)
        self.context.history.unique_writes.append(promise)
