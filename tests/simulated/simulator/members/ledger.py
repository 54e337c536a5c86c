"""Writes keys that nothing deletes, by both APIs, and checks that no acknowledged one is lost."""

import asyncio
import json
from collections import defaultdict
from itertools import count

from tests.simulated.simulator.durability import require
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode

ALL_KEYS = pb.RangeRequest(b"ledger/", b"ledger0", keys_only=True)


def numbers_in(response):
    return {int(decode(pb.KeyValue, kv).key.removeprefix(b"ledger/")) for kv in response.kvs}


class Ledger:
    """Even numbers are v3 keys, and odd numbers v2 keys."""

    def __init__(self, world):
        self.acknowledged = defaultdict(set)
        """By the `Host.branch` that must have them."""
        self._world = world
        self._numbers = count(step=2 if world.choices.standby_size else 1)  # It copies only v3.
        self._times = {}

    def acknowledged_before(self, time):
        return {number for number, at in self._times.items() if at < time}

    async def write(self, host):
        api = self._world.api
        number = next(self._numbers)
        history = host.branch
        if number % 2:
            await api.request(host, "PUT", f"/v2/keys/ledger/{number}", "value=")
        else:
            await api.call(host, "KV/Put", pb.PutRequest(b"ledger/%d" % number))
        self.acknowledged[history].add(number)
        self._times[number] = asyncio.get_running_loop().time()
        self._world.count("write acknowledged")
        return number

    async def check(self, host, also=frozenset()):
        """Reads linearizably, and returns the numbers."""
        api = self._world.api
        member = host.member
        expected = self.acknowledged[host.branch] | also
        found = numbers_in(await api.call(host, "KV/Range", ALL_KEYS, pb.RangeResponse))
        if self._world.choices.standby_size:
            listing = b"{}"
        else:
            listing = await api.request(host, "GET", "/v2/keys/ledger?quorum=true", allow=[404])
        nodes = json.loads(listing).get("node", {}).get("nodes", ())
        found |= {int(node["key"].removeprefix("/ledger/")) for node in nodes}
        if host.member is member:
            lost = sorted(expected - found)
            require(not lost, "acknowledged_writes_kept", f"{host.name} lacks {lost}")
            self._world.count("ledger read")
        return found
