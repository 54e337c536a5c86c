"""The faults that the nemesis injects into a testbed and then heals."""

import asyncio
import contextlib
import errno
import resource
import signal
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Final

from tests.e2e.faults import holders, v3
from tests.e2e.faults.damage import damage
from tests.e2e.faults.http import Connection, NoResponse, NotSent, parsed, send_request
from tests.e2e.faults.members import Member
from tests.e2e.faults.shim import HANG_US, Crash, Policy
from tests.e2e.faults.slow_disks import crash_in_sync, delay_syncs
from tests.e2e.faults.testbed import RecoveryFailed, Testbed, member_request, state_of
from tests.harness.clients.v3 import to_base64
from vard_http.embed.links import Cut, Link, Rule

REPLACE_SECONDS: Final = 60.0
FILL_SECONDS: Final = 20.0
CATCH_UP_SECONDS: Final = 60.0
OUTLASTS_LEASE_SECONDS: Final = holders.TTL + 4.0
"""This is enough for an election, a lease expiry at the new leader, and a rival's attempt."""

FIVE_MB: Final = {"value": "x" * 5_000_000}


class Fault(ABC):
    """Injects and heals one fault, once. Faults with `needs_shim` need a C compiler."""

    needs_shim = False
    needs_healthy_links = False
    """If this is true, no link fault may be active at the same time."""
    min_seconds = 0.0

    @abstractmethod
    async def inject(self, testbed: Testbed) -> str:
        """Injects the fault and returns a description, or "" if it cannot be injected now."""

    @abstractmethod
    async def heal(self, testbed: Testbed) -> str:
        """Heals the fault and returns a description."""


class MemberFault(Fault):
    """Affects one member. Half of the time that is the leader, if there is one."""

    target: Member

    async def inject(self, testbed: Testbed) -> str:
        candidates = testbed.up()
        if not candidates:
            return ""
        leader = await testbed.leader() if testbed.rng.random() < 0.5 else None
        self.target = leader or testbed.rng.choice(candidates)
        return await self.inject_into_target(testbed)

    @abstractmethod
    async def inject_into_target(self, testbed: Testbed) -> str:
        """Injects the fault into `target` and returns a description, like `inject`."""


class Kill(MemberFault):
    """Kills a member and restarts it."""

    async def inject_into_target(self, testbed: Testbed) -> str:
        testbed.kill(self.target)
        return f"kill {self.target.name}"

    async def heal(self, testbed: Testbed) -> str:
        testbed.restart(self.target)
        return f"start {self.target.name}"


class FallBehind(MemberFault):
    """Keeps a member down during megabytes of writes, and requires it to catch up."""

    needs_healthy_links = True

    async def inject_into_target(self, testbed: Testbed) -> str:
        testbed.kill(self.target)
        megabytes = testbed.rng.choice([5, 40, 150])
        written = 0
        deadline = time.monotonic() + FILL_SECONDS
        while written < megabytes and testbed.up() and time.monotonic() < deadline:
            connection = Connection(testbed.rng.choice(testbed.up()).port)
            with contextlib.suppress(NotSent, NoResponse):
                response = await connection.request("PUT", "/v2/keys/large", FIVE_MB, timeout=10)
                written += 5 * (response.status in (200, 201))
            connection.close()
        return f"kill {self.target.name} for {written} MB of writes"

    async def heal(self, testbed: Testbed) -> str:
        reached = max([await _applied(peer) for peer in testbed.up()], default=0)
        testbed.restart(self.target)
        started = time.monotonic()
        while await _applied(self.target) < reached:
            if time.monotonic() - started > CATCH_UP_SECONDS:
                raise RecoveryFailed(
                    f"{self.target.name} has not caught up in {CATCH_UP_SECONDS:g} s"
                )
            await asyncio.sleep(0.1)
        return f"start {self.target.name}, which catches up in {time.monotonic() - started:.1f} s"


async def _applied(member: Member) -> int:
    """Returns a member's last applied index, or 0 if it does not respond."""
    try:
        return int((await state_of(member))["raft_index"])
    except NotSent, NoResponse:
        return 0


class KillAll(Fault):
    """Kills all members together and restarts them."""

    async def inject(self, testbed: Testbed) -> str:
        testbed.down |= {member.name for member in testbed.members}
        for member in testbed.up():
            member.signal(signal.SIGKILL)
        for member in testbed.members:
            member.wait_end()
        return "kill all"

    async def heal(self, testbed: Testbed) -> str:
        for member in testbed.members:
            testbed.restart(member)
        return "start all"


class Pause(MemberFault):
    """Pauses a member with SIGSTOP."""

    async def inject_into_target(self, testbed: Testbed) -> str:
        self.target.pause()
        return f"pause {self.target.name}"

    async def heal(self, testbed: Testbed) -> str:
        if self.target.alive:
            self.target.resume()
        return f"resume {self.target.name}"


class LeaderFault(MemberFault):
    """Affects the leader for longer than the leases in holders.py last."""

    min_seconds = OUTLASTS_LEASE_SECONDS

    async def inject(self, testbed: Testbed) -> str:
        leader = await testbed.leader()
        if leader is None:
            return ""
        self.target = leader
        return f"{await self.inject_into_target(testbed)}, the leader"


class PauseLeader(LeaderFault, Pause):
    """Pauses the leader, which resumes with stale deadlines for leases renewed elsewhere."""


class CompactAndRestart(MemberFault):
    """Deletes and compacts keys with many revisions, and immediately restarts a member."""

    async def inject_into_target(self, testbed: Testbed) -> str:
        prefix = f"/compacted/{testbed.rng.getrandbits(32):x}/"
        port = self.target.port
        puts = [
            {"request_put": {"key": to_base64(f"{prefix}{number}"), "value": to_base64("x" * 2000)}}
            for number in range(100)
        ]
        # Watchers of /v3/ must reach the last revision, so the last writes go there.
        marker = {"key": to_base64("/v3/compacted")}
        try:
            for _ in range(15):
                await send_request(port, "POST", "/v3/kv/txn", 10, {"success": puts})
            await send_request(port, "POST", "/v3/kv/deleterange", 10, v3.range_below(prefix))
            revision = parsed(await send_request(port, "POST", "/v3/kv/put", 10, marker))["header"][
                "revision"
            ]
            await send_request(port, "POST", "/v3/kv/compaction", 10, {"revision": revision})
            await send_request(port, "POST", "/v3/kv/put", 10, marker)
        except NotSent, NoResponse, KeyError:
            return ""  # a link fault interfered
        testbed.kill(self.target)
        return f"compact at {revision} and kill {self.target.name}"

    async def heal(self, testbed: Testbed) -> str:
        testbed.restart(self.target)
        return f"start {self.target.name}"


class ShimFault(MemberFault):
    """Changes the LD_PRELOAD shim's settings for one member."""

    needs_shim = True
    may_be_fatal = False

    @abstractmethod
    def settings(self, testbed: Testbed) -> tuple[str, Mapping[str, int]]:
        """Returns a description of the fault and the shim settings that cause it."""

    async def inject_into_target(self, testbed: Testbed) -> str:
        if self.may_be_fatal:
            testbed.down.add(self.target.name)
        description, settings = self.settings(testbed)
        assert self.target.shim is not None
        self.target.shim.set(**settings)
        self._changed = dict.fromkeys(settings, 0)
        return f"{description} at {self.target.name}"

    async def heal(self, testbed: Testbed) -> str:
        assert self.target.shim is not None
        self.target.shim.set(**self._changed)
        if not self.may_be_fatal:
            return f"as before at {self.target.name}"
        return testbed.restart(self.target)


class Clock(ShimFault):
    """Moves a member's wall clock."""

    def settings(self, testbed: Testbed) -> tuple[str, Mapping[str, int]]:
        jump = testbed.rng.choice([-3600.0, -30.0, -1.0, -0.3, 0.3, 1.0, 30.0, 3600.0])
        return f"clock {jump:+g} s", {"clock_offset_ns": int(jump * 1e9)}


class SlowSync(MemberFault):
    """Delays the fsync calls of one member or, a third of the time, of all."""

    needs_shim = True
    delays_us: Sequence[int] = (5_000, 50_000, 300_000, 1_500_000)

    async def inject_into_target(self, testbed: Testbed) -> str:
        self.slowed = testbed.members if testbed.rng.random() < 1 / 3 else [self.target]
        return delay_syncs(self.slowed, testbed.rng.choice(self.delays_us))

    async def heal(self, testbed: Testbed) -> str:
        delay_syncs(self.slowed, 0)
        return "fsync is as before"


class HangSync(SlowSync):
    """Blocks the fsync calls of one member or all, until the fault is healed."""

    delays_us = (HANG_US,)


class SlowSyncCrash(SlowSync):
    """Ends with a kill or a power cut during a write: of the slow members, or of all."""

    async def heal(self, testbed: Testbed) -> str:
        rng = testbed.rng
        victims = rng.choice([self.slowed, testbed.members])
        description = await crash_in_sync(testbed, victims, rng.choice(list(Crash)), rng)
        for member in victims:
            testbed.restart(member)
        return f"{description}, and restart"


class HangSyncCrash(SlowSyncCrash, HangSync):
    """Crashes members whose disks have stored nothing since the fault began."""


class HangLeaderDisk(LeaderFault, ShimFault):
    """Hangs the leader's fsync for longer than a lease lasts."""

    def settings(self, testbed: Testbed) -> tuple[str, Mapping[str, int]]:
        return "fsync hangs", {"sync_delay_us": HANG_US}


class SyncError(ShimFault):
    """Makes fsync fail and lose the unsynced pages."""

    may_be_fatal = True

    def settings(self, testbed: Testbed) -> tuple[str, Mapping[str, int]]:
        return "fsync fails and loses pages", {"sync_error": errno.EIO}


class DiskFull(ShimFault):
    """Fills a member's disk. The member must stay up, and catch up once it can write again."""

    def settings(self, testbed: Testbed) -> tuple[str, Mapping[str, int]]:
        return "disk full", {"write_error": errno.ENOSPC}


class FileSizeLimit(MemberFault):
    """Replaces DiskFull where there is no C compiler, by limiting the size of files."""

    async def inject_into_target(self, testbed: Testbed) -> str:
        testbed.down.add(self.target.name)
        _, hard = resource.prlimit(self.target.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(self.target.pid, resource.RLIMIT_FSIZE, (FILE_SIZE_LIMIT_BYTES, hard))
        return f"file size limit at {self.target.name}"

    async def heal(self, testbed: Testbed) -> str:
        return testbed.restart(self.target)


FILE_SIZE_LIMIT_BYTES: Final = 4096


class SmallQuota(MemberFault):
    """Restarts a member with a quota so small that it rejects every client write."""

    async def inject_into_target(self, testbed: Testbed) -> str:
        self.flags = self.target.extra_flags
        self.target.extra_flags = (*self.flags, "--quota-backend-bytes=1", "--quota-mode=alarm")
        return f"{testbed.restart(self.target)} with a quota of 1 byte"

    async def heal(self, testbed: Testbed) -> str:
        self.target.extra_flags = self.flags
        return testbed.restart(self.target)


class SmallSizes(MemberFault):
    """Restarts a member with small frame, buffer, row and log limits (see small.py).

    The member keeps these limits, so that later faults exercise them too.
    """

    async def inject_into_target(self, testbed: Testbed) -> str:
        self.target.module = "tests.e2e.faults.small"
        return f"{testbed.restart(self.target)} with small limits of size"

    async def heal(self, testbed: Testbed) -> str:
        return f"{self.target.name} keeps them"


class PowerCut(ShimFault):
    """Cuts a member's power after a random number of file operations."""

    may_be_fatal = True

    def settings(self, testbed: Testbed) -> tuple[str, Mapping[str, int]]:
        after = testbed.rng.randint(1, 60)
        policy = testbed.rng.choice(list(Policy))
        seed = testbed.rng.getrandbits(31)
        description = f"power cut ({policy.name.lower()}) after {after} operations on files"
        return description, {"cut_policy": policy, "cut_seed": seed, "cut_after": after}


class Corrupt(MemberFault):
    """Corrupts a stopped member's database.

    The member must either be unaffected or fail to start. In that case it is replaced by an empty
    one.
    """

    needs_healthy_links = True

    async def inject_into_target(self, testbed: Testbed) -> str:
        testbed.kill(self.target)
        if not self.target.database.exists():
            return f"kill {self.target.name}"
        description = damage(self.target.database, testbed.rng)
        return f"kill {self.target.name}, {description}"

    async def heal(self, testbed: Testbed) -> str:
        target = self.target
        target.spawn()
        await testbed.wait_serving_or_exited(target)
        if target.alive:
            testbed.down.discard(target.name)
            return f"start {target.name}, which serves"
        if "damaged" not in target.last_log_line():
            testbed.unexpected_exits.append(
                f"{target.name} does not say what is wrong: {target.last_log_line()}"
            )
        await replace(testbed, target)
        return f"start {target.name}, which fails, and replace it"


async def replace(testbed: Testbed, member: Member) -> None:
    """Replaces a member that lost its data with an empty one. Raises RecoveryFailed."""
    deadline = time.monotonic() + REPLACE_SECONDS
    url = member.endpoint.peer_url
    removed = None
    while True:
        try:
            through = testbed.rng.choice([peer for peer in testbed.up() if peer is not member])
            listed = parsed(await member_request(through.port, "GET", ""))["members"]
            current = next(
                (
                    listed_member["id"]
                    for listed_member in listed
                    if url in listed_member["peerURLs"]
                ),
                None,
            )
            if current is not None and removed is None:
                response = await member_request(through.port, "DELETE", f"/{current}")
                removed = current if response.status in (204, 410) else None
            else:
                added = current not in (None, removed)
                if added or (await member_request(through.port, "POST", "", url)).status == 201:
                    break
        except OSError, EOFError, TimeoutError, ValueError, IndexError:
            pass
        if time.monotonic() > deadline:
            raise RecoveryFailed(f"{member.name} cannot be replaced")
        await asyncio.sleep(0.1)
    initial = ",".join(f"{peer.name}={peer.endpoint.peer_url}" for peer in testbed.members)
    member.reset_as_new_member(initial)
    member.spawn()
    await testbed.wait_serving([member])
    testbed.down.discard(member.name)


class LinkFault(Fault):
    """Affects the links between members. Healing it restores all links."""

    async def heal(self, testbed: Testbed) -> str:
        testbed.links.heal()
        return "links healed"


class Partition(LinkFault):
    """Splits the members into two groups that cannot reach each other."""

    async def inject(self, testbed: Testbed) -> str:
        names = [member.name for member in testbed.members]
        testbed.rng.shuffle(names)
        cut = testbed.rng.randint(1, len(names) - 1)
        side = set(names[:cut])
        silent = testbed.rng.random() < 0.5
        testbed.links.cut(_between(testbed, side), Cut.STALL if silent else Cut.RESET)
        others = "+".join(sorted(set(names) - side))
        return f"partition {'+'.join(sorted(side))} from {others}{_how(silent)}"


class OneWay(LinkFault):
    """Cuts a random set of directed links."""

    async def inject(self, testbed: Testbed) -> str:
        links = testbed.all_links()
        chosen = testbed.rng.sample(links, testbed.rng.randint(1, len(links) // 2))
        silent = testbed.rng.random() < 0.5
        testbed.links.cut(chosen, Cut.STALL if silent else Cut.RESET)
        return f"cut {', '.join(f'{a}>{b}' for a, b in sorted(chosen))}{_how(silent)}"


class IsolateLeader(LinkFault):
    """Cuts the leader's incoming links, its outgoing links, or both."""

    async def inject(self, testbed: Testbed) -> str:
        leader = await testbed.leader()
        if leader is None:
            return ""
        silent = testbed.rng.random() < 0.5
        links = _between(testbed, {leader.name})
        way = testbed.rng.choice(["both ways", "from others", "to others"])
        if way != "both ways":
            links = [link for link in links if link[way == "from others"] == leader.name]
        testbed.links.cut(links, Cut.STALL if silent else Cut.RESET)
        return f"isolate the leader {leader.name} {way}{_how(silent)}"


class Delay(LinkFault):
    """Delays the frames on all links."""

    async def inject(self, testbed: Testbed) -> str:
        delay = testbed.rng.choice([0.005, 0.05, 0.2])
        testbed.links.set_rule(testbed.all_links(), Rule(delay=delay, jitter=delay))
        return f"delay of {delay * 1000:g} to {delay * 2000:g} ms"


class Loss(LinkFault):
    """Drops a fraction of the frames on all links."""

    async def inject(self, testbed: Testbed) -> str:
        loss = testbed.rng.choice([0.02, 0.1, 0.3])
        testbed.links.set_rule(testbed.all_links(), Rule(loss=loss))
        return f"loss of {loss:.0%}"


def _between(testbed: Testbed, side: set[str]) -> list[Link]:
    return [(a, b) for a, b in testbed.all_links() if (a in side) != (b in side)]


def _how(silent: bool) -> str:
    return ", silently" if silent else ""


MEMBER_FAULTS: Final[Mapping[str, type[Fault]]] = {
    "kill": Kill,
    "kill-all": KillAll,
    "fall-behind": FallBehind,
    "pause": Pause,
    "pause-leader": PauseLeader,
    "hang-leader-disk": HangLeaderDisk,
    "compact-restart": CompactAndRestart,
    "clock": Clock,
    "disk-full": DiskFull,
    "quota": SmallQuota,
    "small-sizes": SmallSizes,
    "slow-sync": SlowSync,
    "slow-sync-crash": SlowSyncCrash,
    "hang-sync": HangSync,
    "hang-sync-crash": HangSyncCrash,
    "sync-error": SyncError,
    "power": PowerCut,
    "corrupt": Corrupt,
}

LINK_FAULTS: Final[Mapping[str, type[Fault]]] = {
    "partition": Partition,
    "one-way": OneWay,
    "isolate-leader": IsolateLeader,
    "delay": Delay,
    "loss": Loss,
}

FAULTS: Final = {**MEMBER_FAULTS, **LINK_FAULTS}
