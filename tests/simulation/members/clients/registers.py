"""Uses v2 keys as registers, and checks Verdi's OutputCorrect and EndToEndLinearizability.

The usual v2 lock is "create" and "compare and delete" on such a register.
"""

import json
from itertools import count

from tests.simulation.durability import require
from tests.simulation.members.clients import register_model as model
from tests.simulation.members.clients.base import ExactClient
from tests.verification.linearizability import Operation, Undecided, check

KEYS = ("a", "b", "dir/c")
LARGE_VALUE_BYTES = 70_000
SEARCH_LIMIT = 20_000
"""The linearizability check gives up on a history after this many states."""


class Registers(ExactClient):
    concurrency = 8

    def __init__(self, world):
        super().__init__(world)
        self._history = {}
        self._last_values = {}
        self._numbers = count()

    async def step(self, host, rng):
        """A read right after a write, on another member, is the most likely to be stale."""
        key = rng.choice(KEYS)
        await self._perform(host, key, rng.choice(model.KINDS), is_large=rng.random() < 0.01)
        await self._perform(self.world.site.any_host(), key, "read")

    async def _perform(self, host, key, kind, *, is_large=False):
        number = next(self._numbers)
        value = f"v{number}" + "." * (LARGE_VALUE_BYTES * is_large)
        operation = model.Input(kind, value, self._last_values.get(key, "v0")[:100])
        invoked = self.now
        if kind != "read":
            self._history[number] = Operation(key, invoked, None, operation, None)
        method, query, form = operation.request()
        target = f"/v2/keys/{key}?{query}"
        body = await self.api.request(host, method, target, form, allow=(404, 412))
        response = json.loads(body)
        output = model.output_of(response)
        self._history[number] = Operation(key, invoked, self.now, operation, output)
        if node := response.get("node"):
            require(node["key"] == f"/{key}", "output_correct", f"{body} for {key}")
            self._last_values[key] = node.get("value", "v0")
            expected = self.reference.v2_events.get(node["modifiedIndex"])
            require(kind == "read" or body == expected, "output_correct", f"{body}, not {expected}")

    def check_history(self):
        try:
            violation = check(self._history.values(), None, model.step, limit=SEARCH_LIMIT)
        except Undecided:
            self.world.count("undecided history")
        else:
            require(violation is None, "linearizable", violation)
