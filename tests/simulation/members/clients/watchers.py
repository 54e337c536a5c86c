"""Watchers of all keys. Each must get every event once and in order, also across reconnects."""

import asyncio
import contextlib
import json

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from tests.simulation.members.clients.base import ExactClient
from tests.simulation.members.clients.workloads import ALL
from vard_http.pb import messages as pb


class _Watcher(ExactClient):
    """A step lasts as long as its connection."""

    seen = 1

    @property
    def latest(self):
        """Each API's watcher supplies the position of the last committed event."""
        raise NotImplementedError

    async def finish(self, steps):
        """Keeps the open connection, because a new one would hide that it is stuck."""
        watching = self.world.spawn(self._continue_after(steps))
        while self.seen < self.latest:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        watching.cancel()

    async def _continue_after(self, steps):
        await super().finish(steps)
        rng = self.world.system.stream("last watch")
        while True:
            with contextlib.suppress(Failed):
                await self.step(self.world.site.any_host(), rng)
            await asyncio.sleep(0.1)


class V2Watcher(_Watcher):
    @property
    def latest(self):
        return next(reversed(self.reference.v2_events), 0)

    async def step(self, host, rng):
        while True:
            # A stream that is served from the history is silent after one event (v2 contract 10.3).
            if self.seen >= self.latest and rng.random() < 0.05:
                await self._stream(host)
            await asyncio.sleep(rng.choice((0, 0, 0, 0.05)))
            query = f"wait=true&recursive=true&waitIndex={self.seen + 1}"
            body = await self.api.request(host, "GET", f"/v2/keys/?{query}", allow=[400])
            if not body:
                raise Failed("the member has ended the watch")
            if "errorCode" in (response := json.loads(body)):  # The history has been cleared.
                self.seen = response["index"]
            else:
                self._check_event(body)

    async def _stream(self, host):
        target = "/v2/keys/?wait=true&recursive=true&stream=true"
        async with self.api.open(host, "GET", target) as response:
            if response.status != 200:
                raise Failed(f"status {response.status}")
            self.seen = int(response.headers["x-etcd-index"])
            rest = b""
            while data := await response.read_some():
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    self._check_event(line + b"\n")

    def _check_event(self, body):
        events = self.reference.v2_events
        self.seen = next((index for index in events if index > self.seen), None)
        expected = events.get(self.seen)
        require(body == expected, "watch_complete", f"{body[:300]}, but the next is {expected}")
        self.world.count("watched event")


class V3Watcher(_Watcher):
    @property
    def latest(self):
        return self.reference.v3.revision

    async def step(self, host, rng):
        create = pb.WatchCreateRequest(ALL, ALL, self.seen + 1)
        async with self.api.stream(host, "Watch/Watch", pb.WatchResponse) as watch:
            await watch.send(pb.WatchRequest(create_request=create))
            async for response in watch:
                self._check_response(response)
                if response.canceled:
                    break
                if rng.random() < 0.02:
                    await asyncio.sleep(1)
        await self.api.call(host, "KV/Range", pb.RangeRequest(b"k"))  # This logs in if necessary.

    def _check_response(self, response):
        if response.compact_revision:
            require(self.seen < response.compact_revision, "watch_complete", response)
            self.seen = response.compact_revision
            self.world.count("watch compacted")
        events = list(response.events)
        while events:
            self.seen += 1
            expected = self.reference.v3.events.get(self.seen, [])
            is_next = bool(expected) and events[: len(expected)] == expected
            require(is_next, "watch_complete", f"revision {self.seen} is {expected}, not {events}")
            del events[: len(expected)]
            self.world.count("watched revision")
