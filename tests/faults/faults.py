"""The faults: each comes upon the field, and is put right again."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import resource
import signal
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Final

from tests.faults import holders, v3
from tests.faults.damage import damage
from tests.faults.http import Connection, NoResponse, NotSent, parsed, send_request
from tests.faults.members import Member
from tests.faults.shim import Policy
from tests.faults.testbed import RecoveryFailed, Testbed, member_request, state_of
from tests.harness.v3 import encoded
from vard_http.dev.links import Cut, Link, Rule

REPLACE_SECONDS: Final = 60.0
FILL_SECONDS: Final = 20.0
CATCH_UP_SECONDS: Final = 60.0
OUTLASTS_LEASE_SECONDS: Final = holders.TTL + 4.0
"""Time for an election, for a lease to expire at the new leader, and for a rival to notice."""

FIVE_MB: Final = {"value": "x" * 5_000_000}


class Fault(ABC):
    """One fault, used once. `needs_shim` faults are left out without a C compiler."""

    needs_shim = False
    needs_healthy_links = False
    """Whether links have to be whole while it lasts."""
    min_seconds = 0.0

    @abstractmethod
    async def inject(self, field: Testbed) -> str:
        """Returns what was done, for the timeline; empty if it could not be done now."""

    @abstractmethod
    async def heal(self, field: Testbed) -> str:
        """Returns what was done."""


class MemberFault(Fault):
    """A fault of one member; every other time of the leader, if there is one."""

    target: Member

    async def inject(self, field: Testbed) -> str:
        candidates = field.up()
        if not candidates:
            return ""
        leader = await field.leader() if field.rng.random() < 0.5 else None
        self.target = leader or field.rng.choice(candidates)
        return await self.inject_into_target(field)

    @abstractmethod
    async def inject_into_target(self, field: Testbed) -> str:
        """As `inject`, upon the target."""


class Kill(MemberFault):
    async def inject_into_target(self, field: Testbed) -> str:
        field.kill(self.target)
        return f"kill {self.target.name}"

    async def heal(self, field: Testbed) -> str:
        field.restart(self.target)
        return f"start {self.target.name}"


class FallBehind(MemberFault):
    """A member is away for so many megabytes of writes, and has to have them soon after."""

    needs_healthy_links = True

    async def inject_into_target(self, field: Testbed) -> str:
        field.kill(self.target)
        megabytes = field.rng.choice([5, 40, 150])
        written = 0
        deadline = time.monotonic() + FILL_SECONDS
        while written < megabytes and field.up() and time.monotonic() < deadline:
            connection = Connection(field.rng.choice(field.up()).port)
            with contextlib.suppress(NotSent, NoResponse):
                answer = await connection.request("PUT", "/v2/keys/large", FIVE_MB, timeout=10)
                written += 5 * (answer.status in (200, 201))
            connection.close()
        return f"kill {self.target.name} for {written} MB of writes"

    async def heal(self, field: Testbed) -> str:
        reached = max([await _applied(each) for each in field.up()], default=0)
        field.restart(self.target)
        started = time.monotonic()
        while await _applied(self.target) < reached:
            if time.monotonic() - started > CATCH_UP_SECONDS:
                raise RecoveryFailed(
                    f"{self.target.name} has not caught up in {CATCH_UP_SECONDS:g} s"
                )
            await asyncio.sleep(0.1)
        return f"start {self.target.name}, which catches up in {time.monotonic() - started:.1f} s"


async def _applied(member: Member) -> int:
    """The index of the last entry that a member has applied; 0 if it does not say."""
    try:
        return int((await state_of(member))["raft_index"])
    except (NotSent, NoResponse):
        return 0


class KillAll(Fault):
    async def inject(self, field: Testbed) -> str:
        field.down |= {member.name for member in field.members}
        for member in field.up():
            member.signal(signal.SIGKILL)
        for member in field.members:
            member.wait_end()
        return "kill all"

    async def heal(self, field: Testbed) -> str:
        for member in field.members:
            field.restart(member)
        return "start all"


class Pause(MemberFault):
    async def inject_into_target(self, field: Testbed) -> str:
        self.target.pause()
        return f"pause {self.target.name}"

    async def heal(self, field: Testbed) -> str:
        if self.target.alive:
            self.target.resume()
        return f"resume {self.target.name}"


class LeaderFault(MemberFault):
    """A fault of the leader that lasts longer than the leases of `holders`."""

    min_seconds = OUTLASTS_LEASE_SECONDS

    async def inject(self, field: Testbed) -> str:
        leader = await field.leader()
        if leader is None:
            return ""
        self.target = leader
        return f"{await self.inject_into_target(field)}, the leader"


class PauseLeader(LeaderFault, Pause):
    """The leader wakes up with deadlines of leases that were renewed at its successor."""


class CompactAndRestart(MemberFault):
    """Keys with many revisions are deleted and compacted away, and a member restarts right then."""

    async def inject_into_target(self, field: Testbed) -> str:
        prefix = f"/compacted/{field.rng.getrandbits(32):x}/"
        port = self.target.port
        puts = [
            {"request_put": {"key": encoded(f"{prefix}{number}"), "value": encoded("x" * 2000)}}
            for number in range(100)
        ]
        # Watchers of /v3/ must get the last revision, so the last writes are there.
        marker = {"key": encoded("/v3/compacted")}
        try:
            for _ in range(15):
                await send_request(port, "POST", "/v3/kv/txn", 10, {"success": puts})
            await send_request(port, "POST", "/v3/kv/deleterange", 10, v3.range_below(prefix))
            revision = parsed(await send_request(port, "POST", "/v3/kv/put", 10, marker))["header"][
                "revision"
            ]
            await send_request(port, "POST", "/v3/kv/compaction", 10, {"revision": revision})
            await send_request(port, "POST", "/v3/kv/put", 10, marker)
        except (NotSent, NoResponse, KeyError):
            return ""  # a fault of the links is in the way
        field.kill(self.target)
        return f"compact at {revision} and kill {self.target.name}"

    async def heal(self, field: Testbed) -> str:
        field.restart(self.target)
        return f"start {self.target.name}"


class ShimFault(MemberFault):
    """Settings of the shim below one member, which may end because of them."""

    needs_shim = True
    may_be_fatal = False

    @abstractmethod
    def settings(self, field: Testbed) -> tuple[str, Mapping[str, int]]:
        """What it is, and the shim's settings that make it."""

    async def inject_into_target(self, field: Testbed) -> str:
        if self.may_be_fatal:
            field.down.add(self.target.name)
        what, settings = self.settings(field)
        assert self.target.shim is not None
        self.target.shim.set(**settings)
        self._changed = dict.fromkeys(settings, 0)
        return f"{what} at {self.target.name}"

    async def heal(self, field: Testbed) -> str:
        assert self.target.shim is not None
        self.target.shim.set(**self._changed)
        if not self.may_be_fatal:
            return f"as before at {self.target.name}"
        return field.restart(self.target)


class Clock(ShimFault):
    def settings(self, field: Testbed) -> tuple[str, Mapping[str, int]]:
        jump = field.rng.choice([-3600.0, -30.0, -1.0, -0.3, 0.3, 1.0, 30.0, 3600.0])
        return f"clock {jump:+g} s", {"clock_offset_ns": int(jump * 1e9)}


class SlowSync(ShimFault):
    def settings(self, field: Testbed) -> tuple[str, Mapping[str, int]]:
        milliseconds = field.rng.choice([5, 50, 300, 1500])
        return f"fsync takes {milliseconds} ms", {"sync_delay_us": milliseconds * 1000}


class HangLeaderDisk(LeaderFault, ShimFault):
    """The leader's fsync hangs; it goes on serving clients and does not hear of its successor."""

    def settings(self, field: Testbed) -> tuple[str, Mapping[str, int]]:
        return "fsync hangs", {"sync_delay_us": int(OUTLASTS_LEASE_SECONDS * 1e6)}


class SyncError(ShimFault):
    may_be_fatal = True

    def settings(self, field: Testbed) -> tuple[str, Mapping[str, int]]:
        return "fsync fails and loses pages", {"sync_error": errno.EIO}


class DiskFull(ShimFault):
    """The member must stay up, and catch up without a restart once it can write again."""

    def settings(self, field: Testbed) -> tuple[str, Mapping[str, int]]:
        return "disk full", {"write_error": errno.ENOSPC}


class FileSizeLimit(MemberFault):
    """The disk-full of a machine without a C compiler: no file may grow or be written further."""

    async def inject_into_target(self, field: Testbed) -> str:
        field.down.add(self.target.name)
        _, hard = resource.prlimit(self.target.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(self.target.pid, resource.RLIMIT_FSIZE, (FILE_SIZE_LIMIT_BYTES, hard))
        return f"no room in files at {self.target.name}"

    async def heal(self, field: Testbed) -> str:
        return field.restart(self.target)


FILE_SIZE_LIMIT_BYTES: Final = 4096


class SmallQuota(MemberFault):
    """A member starts anew with a quota that has no room for any write of its clients."""

    async def inject_into_target(self, field: Testbed) -> str:
        self.flags = self.target.extra_flags
        self.target.extra_flags = (*self.flags, "--quota-backend-bytes=1")
        return f"{field.restart(self.target)} with a quota of 1 byte"

    async def heal(self, field: Testbed) -> str:
        self.target.extra_flags = self.flags
        return field.restart(self.target)


class SmallSizes(MemberFault):
    """A member starts anew with a small frame, buffer, row and log (`tests/faults/small.py`).

    It keeps them, so that what others bring about meets them, too.
    """

    async def inject_into_target(self, field: Testbed) -> str:
        self.target.module = "tests.faults.small"
        return f"{field.restart(self.target)} with small limits of size"

    async def heal(self, field: Testbed) -> str:
        return f"{self.target.name} keeps them"


class PowerCut(ShimFault):
    may_be_fatal = True

    def settings(self, field: Testbed) -> tuple[str, Mapping[str, int]]:
        after = field.rng.randint(1, 60)
        policy = field.rng.choice(list(Policy))
        seed = field.rng.getrandbits(31)
        what = f"power cut ({policy.name.lower()}) after {after} operations on files"
        return what, {"cut_policy": policy, "cut_seed": seed, "cut_after": after}


class Corrupt(MemberFault):
    """Damage a stopped member's file. It must refuse to start, or be what it was; one that
    refuses is removed, and an empty one is added in its place."""

    needs_healthy_links = True

    async def inject_into_target(self, field: Testbed) -> str:
        field.kill(self.target)
        if not self.target.database.exists():
            return f"kill {self.target.name}"
        what = damage(self.target.database, field.rng)
        return f"kill {self.target.name}, {what}"

    async def heal(self, field: Testbed) -> str:
        target = self.target
        target.spawn()
        await field.wait_serving_or_exited(target)
        if target.alive:
            field.down.discard(target.name)
            return f"start {target.name}, which serves"
        if "damaged" not in target.last_log_line():
            field.unexpected_exits.append(
                f"{target.name} does not say what is wrong: {target.last_log_line()}"
            )
        await replace(field, target)
        return f"start {target.name}, which refuses, and replace it"


async def replace(field: Testbed, member: Member) -> None:
    """Remove a member whose data is lost and add an empty one in its place. Raises Trouble."""
    deadline = time.monotonic() + REPLACE_SECONDS
    url = member.endpoint.peer_url
    removed = None
    while True:
        try:
            through = field.rng.choice([each for each in field.up() if each is not member])
            listed = parsed(await member_request(through.port, "GET", ""))["members"]
            current = next((each["id"] for each in listed if url in each["peerURLs"]), None)
            if current is not None and removed is None:
                answer = await member_request(through.port, "DELETE", f"/{current}")
                removed = current if answer.status in (204, 410) else None
            else:
                added = current not in (None, removed)
                if added or (await member_request(through.port, "POST", "", url)).status == 201:
                    break
        except (OSError, EOFError, TimeoutError, ValueError, IndexError):
            pass
        if time.monotonic() > deadline:
            raise RecoveryFailed(f"{member.name} cannot be replaced")
        await asyncio.sleep(0.1)
    initial = ",".join(f"{each.name}={each.endpoint.peer_url}" for each in field.members)
    member.reset_as_new_member(initial)
    member.spawn()
    await field.wait_serving([member])
    field.down.discard(member.name)


class LinkFault(Fault):
    """A fault of links. All are whole again after it."""

    async def heal(self, field: Testbed) -> str:
        field.links.heal()
        return "links whole"


class Partition(LinkFault):
    """Two sides that do not hear each other."""

    async def inject(self, field: Testbed) -> str:
        names = [member.name for member in field.members]
        field.rng.shuffle(names)
        cut = field.rng.randint(1, len(names) - 1)
        side = set(names[:cut])
        silent = field.rng.random() < 0.5
        field.links.cut(_between(field, side), Cut.STALL if silent else Cut.RESET)
        others = "+".join(sorted(set(names) - side))
        return f"partition {'+'.join(sorted(side))} from {others}{_how(silent)}"


class OneWay(LinkFault):
    """Some hear others who do not hear them."""

    async def inject(self, field: Testbed) -> str:
        links = field.all_links()
        chosen = field.rng.sample(links, field.rng.randint(1, len(links) // 2))
        silent = field.rng.random() < 0.5
        field.links.cut(chosen, Cut.STALL if silent else Cut.RESET)
        return f"cut {', '.join(f'{a}>{b}' for a, b in sorted(chosen))}{_how(silent)}"


class IsolateLeader(LinkFault):
    async def inject(self, field: Testbed) -> str:
        leader = await field.leader()
        if leader is None:
            return ""
        silent = field.rng.random() < 0.5
        links = _between(field, {leader.name})
        way = field.rng.choice(["both ways", "from others", "to others"])
        if way != "both ways":
            links = [link for link in links if link[way == "from others"] == leader.name]
        field.links.cut(links, Cut.STALL if silent else Cut.RESET)
        return f"isolate the leader {leader.name} {way}{_how(silent)}"


class Delay(LinkFault):
    async def inject(self, field: Testbed) -> str:
        delay = field.rng.choice([0.005, 0.05, 0.2])
        field.links.set_rule(field.all_links(), Rule(delay=delay, jitter=delay))
        return f"delay of {delay * 1000:g} to {delay * 2000:g} ms"


class Loss(LinkFault):
    async def inject(self, field: Testbed) -> str:
        loss = field.rng.choice([0.02, 0.1, 0.3])
        field.links.set_rule(field.all_links(), Rule(loss=loss))
        return f"loss of {loss:.0%}"


def _between(field: Testbed, side: set[str]) -> list[Link]:
    return [(a, b) for a, b in field.all_links() if (a in side) != (b in side)]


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
