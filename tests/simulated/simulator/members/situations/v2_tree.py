"""Changes one v2 key several times in a row, as a member's caches and timers must follow that."""

import asyncio
from itertools import product

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import copies
from tests.simulated.simulator.members.clients.v3 import LONG_TTL
from tests.simulated.simulator.members.clients.watchers import poll_v2, watching_v2
from tests.simulated.simulator.members.drills import check_copy
from tests.simulated.simulator.members.oracle.stores import V2_ROOT
from tests.simulated.simulator.members.script import attempt, suite
from tests.simulated.simulator.members.situations.situation import Situation, repeating
from tests.simulated.simulator.model.v2 import Request
from vard_http._statemachine.v2 import listing

_DIRECTORY = f"{V2_ROOT}/a"
_FILE = f"{_DIRECTORY}/a/a"
_TIMED = f"{V2_ROOT}/timed"

_SHORT_TTL = 1
_EXPIRY_SECONDS = _SHORT_TTL + 1.2
"""The leader looks for expired keys twice a second."""


class _Tree(Situation):
    async def set_up(self):
        self.world.patch.setattr(listing, "_FILES_PER_SLICE", 2)

    @property
    def _nodes(self):
        return self.world.v2.step_of(self.leader.replica).state.nodes

    async def _send(self, *requests):
        for request in requests:
            await attempt(self.send_v2(self.leader, request))

    def _value(self):
        return f"{self.rng.getrandbits(32)}"

    async def _set(self):
        await self._send(Request("set", _FILE, self._value()))

    async def overwrite(self):
        for change in self.shuffled(
            Request("delete", _DIRECTORY, recursive=True),
            Request("delete", f"{_DIRECTORY}/a", recursive=True),
            Request("delete", _FILE),
            Request("update", _DIRECTORY, ttl=LONG_TTL),
            Request("set", _FILE, "timed", ttl=LONG_TTL),
            Request("get", V2_ROOT, recursive=True),
        ):
            await self._set()
            await self._set()
            await self._send(change)
            await self._set()
            await self._send(Request("get", V2_ROOT, recursive=True))
        async with repeating(self._set):
            for _ in range(3):
                await attempt(check_copy(self.world, self.leader, copies.online_backup, self.rng))
        await self._send(Request("delete", _DIRECTORY, recursive=True))

    async def compare(self):
        """Each condition holds, fails or is absent. A watcher waits for a future index."""
        actions = ("compareAndSwap", "compareAndDelete")
        async with watching_v2(self.world, self.leader, V2_ROOT, poll_v2, self.rng.randint(1, 3)):
            await asyncio.sleep(0.01)
            for action, value, error in product(actions, ("", "old", "other"), (None, 0, 1)):
                await self._send(Request("set", _FILE, "old"))
                index = 0 if error is None else self._nodes[_FILE].modified - error
                if value or index:
                    new = "new" if action == "compareAndSwap" else ""
                    await self._send(
                        Request(action, _FILE, new, prev_value=value, prev_index=index)
                    )

    async def list_all(self):
        """A listing has one state, however long it takes. Watchers begin at each recent index."""
        paths = [f"{V2_ROOT}/ab/{number // 4}/{number}" for number in range(12)]

        def set_any():
            return self._send(Request("set", self.rng.choice(paths), self._value()))

        await self._send(*(Request("set", path, "old") for path in paths))
        async with repeating(*[set_any] * 6):
            await self._send(*[Request("get", V2_ROOT, recursive=True)] * 5)
        for behind in range(1, self.world.choices.v2_events + 3):
            async with watching_v2(self.world, self.leader, V2_ROOT, poll_v2, -behind):
                pass

    async def _create_again(self):
        """The member has yet to drop the deadlines of the deleted keys."""
        sets = [Request("set", f"{_TIMED}/{each}", "old", ttl=LONG_TTL) for each in range(8)]
        await attempt(*map(self._send, sets))
        again = (each._replace(value="new", ttl=_SHORT_TTL) for each in sets)
        await attempt(*map(self._send, (Request("delete", _TIMED, recursive=True), *again)))

    def _ttl_changes(self, path, before, after):
        """Returns pairs of a request that creates a node, and one that changes its TTL."""
        file = Request("set", path, "old", ttl=before)
        directory = Request("set", path, directory=True, ttl=before)
        return (
            (file, Request("set", path, "new", ttl=after)),
            (file, Request("update", path, "new", ttl=after)),
            (file, Request("compareAndSwap", path, "new", prev_value="old", ttl=after)),
            (file, Request("update", path, refresh=True, ttl=after or _SHORT_TTL)),
            (directory, Request("update", path, ttl=after)),
        )

    async def change_ttls(self):
        await self._create_again()
        sequences = [
            [request._replace(path=f"{_TIMED}/{before}-{after}-{number}") for request in pair]
            for before, after in product((0, _SHORT_TTL, LONG_TTL), repeat=2)
            for number, pair in enumerate(self._ttl_changes("", before, after))
        ]
        await attempt(*(self._send(*each) for each in self.rng.sample(sequences, 30)))
        # Enough of these make the member rebuild its heap of deadlines.
        refresh = Request("update", f"{_TIMED}/refreshed", refresh=True, ttl=LONG_TTL)
        await self._send(Request("set", refresh.path, "old", ttl=LONG_TTL))
        await attempt(*(self._send(refresh._replace(ttl=LONG_TTL + n)) for n in range(40)))
        await self.restart(self.rng.choice(self.hosts))
        await asyncio.sleep(_EXPIRY_SECONDS)
        now = self.leader.clock.time_ns(self.world.system.scheduler.now)
        overdue = [path for path, node in self._nodes.items() if 0 < node.expires < now]
        require(not overdue, "ttls_expire", overdue)
        await self._send(
            Request("get", _TIMED, recursive=True), Request("delete", _TIMED, recursive=True)
        )


CASES = suite(
    "v2_sequences", _Tree, (_Tree.overwrite, _Tree.compare, _Tree.change_ttls, _Tree.list_all)
)
