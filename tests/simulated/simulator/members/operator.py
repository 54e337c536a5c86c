"""An operator who administers the cluster and makes mistakes, also while other things go on.

Each action may raise Failed at any step, and is then abandoned there. Mistakes with single disks
spare a majority, so they must not lose a write. An action that begins another history says what
that must have.
"""

import asyncio
import contextlib
from base64 import b64encode
from pathlib import Path

from tests.simulated.simulator.durability import Violation
from tests.simulated.simulator.members import takeover
from tests.simulated.simulator.members.api import PASSWORD, Failed
from tests.simulated.simulator.members.copies import image_of
from tests.simulated.simulator.system.disk import read_image
from tests.simulated.simulator.system.releases import CURRENT, last_release
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._resize import decision, messages
from vard_http._resize.broadcast import broadcast

MAX_HOSTS = 5
UNUSED_ADDRESS = "127.0.8.1"


class Operator:
    def __init__(self, world):
        self.has_forked = False
        """True once there may be more than one history."""
        self.has_duplicated_sole_founder = False
        """The duplicate founds a second cluster if no backup exists yet to stop it."""
        self.is_busy = False
        """True during an action on the whole cluster, which leaves no time to read the logs."""
        self.wanted_incarnation = 0
        """The one that must serve in the end, or 0 if it does not exist yet."""
        self.inherited = set()
        """The writes of earlier histories that it must have."""
        self.world = world
        self._is_changing_members = False
        self._is_using_standby = False
        self.backup = None
        self.purged = set()
        """The prefixes whose key history may be gone."""
        self._has_forced = False
        self._forcing = None

    def _can_spare(self, site, host):
        """Counts a learner against the majority, because it may be promoted meanwhile."""
        if self.is_busy or self._is_changing_members or not host.is_serving:
            return False
        voters = {each.peer_urls[0] for each in host.replica.cluster.voters}
        intact = [
            each
            for each in site.hosts
            if each is not host and each.peer_url in voters and not each.has_lost_data
        ]
        return 2 * len(intact) > len(site.hosts)

    # Mistakes with one machine

    def _replace_disk(self, site, host, image):
        if not self._can_spare(site, host):
            raise Failed("that would be a second mistake")
        host.set_disk(image)
        host.has_lost_data = True
        host.start()

    async def wipe_disk(self, site, rng):
        self._replace_disk(site, site.any_host(), {})

    async def damage_disk(self, site, rng):
        host = site.any_host()
        image = image_of(host)
        image[Path("vard.db")] = image[Path("vard.db")][:5000]
        self._replace_disk(site, host, image)

    async def return_old_disk(self, site, rng):
        host = site.any_host()
        replica = host.replica
        image = read_image(host.directory)
        await asyncio.sleep(rng.uniform(1, 3))
        if host.replica is not replica or replica.is_leader:
            raise Failed("the image of a leader is a documented limit")
        self._replace_disk(site, host, image)
        host.old_disk = "unnoticed"

    async def start_duplicate(self, site, rng):
        """Starts another machine with a member's settings."""
        real = site.any_host()
        if not self.world.choices.auto_rejoin:
            raise Failed("it would exit at once")
        copy = site.new_host()
        for name in ("name", "initial-cluster", "initial-advertise-peer-urls"):
            copy.flags[name] = real.flags[name]
        copy.has_lost_data = True
        self.has_duplicated_sole_founder |= "," not in copy.flags["initial-cluster"]
        copy.start()
        await asyncio.sleep(rng.uniform(1, 6))
        copy.stop()

    async def start_copy(self, site, rng):
        """Starts a copy of a member's disk on another machine, some time after it was taken."""
        real = site.any_host()
        copy = site.new_host()
        copy.set_disk(read_image(real.directory))
        for name in ("name", "initial-cluster", "initial-advertise-peer-urls"):
            copy.flags[name] = real.flags[name]
        for name in ("backup-dir", "backup-interval", "backup-continuous", "backup-recipient"):
            copy.flags.pop(name, None)  # The manual gives a clone another place.
        copy.has_lost_data = copy.is_copy = True
        await asyncio.sleep(rng.uniform(0, 3))
        copy.start()
        await asyncio.sleep(rng.uniform(1, 6))
        copy.stop()

    # The membership

    @contextlib.contextmanager
    def changing_members(self):
        if self.is_busy or self._is_changing_members:
            raise Failed("the operator does one of these at a time")
        self._is_changing_members = True
        try:
            yield
        finally:
            self._is_changing_members = False

    async def add_member(self, site, rng):
        with self.changing_members():
            if len(site.hosts) == MAX_HOSTS or site.may_force or self._awaits_settings(site):
                raise Failed("the cluster cannot grow now")
            await site.members()  # The founders need their settings until the cluster exists.
            if len(site.hosts) == 1 and site is self.world.site and self.has_forked:
                # Until it has stored a write, a restored member refuses flags with more members.
                await self.world.ledger.write(site.any_host())
            host = site.new_host()
            host.has_lost_data = True
            site.hosts.append(host)
            site.configure("existing")
            try:
                if not self.world.choices.auto_resize:
                    await site.add(host, learner=rng.random() < 0.6)
                    await asyncio.sleep(rng.uniform(0, 2))
            finally:
                host.start()

    def _awaits_settings(self, site):
        """Without --auto-rejoin, a joining member needs the exact list of the members."""
        is_joining = any(host.has_lost_data for host in site.hosts)
        return is_joining and not self.world.choices.auto_rejoin

    async def remove_member(self, site, rng):
        """The machine stays, so a remedy has to add it again."""
        host = site.any_host()
        if not self._can_spare(site, host):
            raise Failed("that would be a second mistake")
        with self.changing_members():
            request = admin.MemberRemoveRequest(host.replica.me)
            try:
                await site.call("Cluster/MemberRemove", request)
            finally:
                host.has_lost_data = True

    async def shrink(self, site, rng):
        """Runs `vard-http resize` until it succeeds, and then stops the last machine for good."""
        *kept, last = site.hosts
        is_whole = all(host.is_serving and not host.has_lost_data for host in site.hosts)
        if not (self.world.choices.auto_resize and kept and is_whole):
            raise Failed("the cluster cannot shrink now")
        with self.changing_members():
            urls = [host.peer_url for host in site.hosts]
            leaving = frozenset([last.peer_url])
            query = messages.Query(messages.Remove(leaving))
            last.has_lost_data = True
            while decision.objection(await broadcast(urls, query, None), leaving):  # noqa: ASYNC110
                await asyncio.sleep(0.3)
            last.stop()
            site.hosts.remove(last)
            site.configure("existing")

    async def add_absent_learners(self, site, rng):
        """Like a script with a wrong address. A remedy removes the one that a failure leaves."""
        for _ in range(rng.choice((1, 15))):
            urls = [f"http://{UNUSED_ADDRESS}:{rng.randrange(1024, 65536)}"]
            request = admin.MemberAddRequest(urls, True)
            added = await site.call("Cluster/MemberAdd", request, admin.MemberAddResponse)
            await site.call(
                "Cluster/MemberUpdate", admin.MemberUpdateRequest(added.member.ID, urls)
            )
            await site.call("Cluster/MemberRemove", admin.MemberRemoveRequest(added.member.ID))
            await asyncio.sleep(rng.uniform(0, 0.1))

    # The whole cluster

    @contextlib.asynccontextmanager
    async def forking(self, site):
        """Yields the writes so far. Two copies of a broken cluster would be two mistakes."""
        world = self.world
        if self.is_busy:
            raise Failed("the operator does one of these at a time")
        written = await world.ledger.check(site.any_host(), self.inherited)
        is_whole = all(host.is_serving and not host.has_lost_data for host in site.hosts)
        if self.is_busy or self._is_changing_members or not is_whole or world.standby:
            raise Failed("the cluster is not whole")
        self.is_busy = self.has_forked = True
        world.end_monitoring()
        try:
            yield written
        finally:
            self.is_busy = False

    def begin_history(self, inherited):
        self.wanted_incarnation = 0
        self.inherited = inherited

    async def force(self, site, survivor):
        for host in site.hosts:
            host.has_lost_data = host is not survivor
        survivor.stop()
        if self._has_forced:
            survivor.flags.pop("force-new-cluster", None)
            survivor.start()  # The flag acts again only after a start without it.
            while not (survivor.replica and survivor.replica.has_started):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            survivor.stop()
        self._has_forced = True
        self._forcing = survivor
        survivor.flags["force-new-cluster"] = "true"
        survivor.start()
        await site.until_serving([survivor])
        self.wanted_incarnation = survivor.replica.incarnation_id
        self._forcing = None
        if not self.world.choices.flags_stay:
            del survivor.flags["force-new-cluster"]

    def on_forced(self, host):
        if host is not self._forcing:
            self.world.system.fail(Violation(f"one_time_flags_act_once: {host.name} is forced"))

    async def restart_all(self, site, rng):
        """One machine comes back well before the others."""
        with self.changing_members():
            site.stop()
            rng.choice(site.hosts).start()
            await asyncio.sleep(rng.uniform(0, 2))
            site.start()

    async def change_release(self, site, rng):
        """Upgrades one member, or rolls it back."""
        host = site.any_host()
        host.release = last_release() if host.release is CURRENT else CURRENT
        rng.choice((host.terminate, host.kill))()

    # The standby

    @contextlib.contextmanager
    def using_standby(self):
        if self.world.standby is None or self._is_using_standby:
            raise Failed("that has been done, or is being done")
        self._is_using_standby = True
        try:
            yield self.world.standby
        finally:
            self._is_using_standby = False

    async def take_over(self, site, rng):
        with self.using_standby():
            await takeover.take_over(self.world, rng)

    async def promote_by_force(self, site, rng):
        with self.using_standby():
            await takeover.promote_by_force(self.world, rng)

    # Administration

    async def enable_auth(self, site, rng):
        with contextlib.suppress(Failed):  # The user may exist.
            await site.call("Auth/UserAdd", admin.AuthUserAddRequest("root", PASSWORD))
        await site.call("Auth/UserGrantRole", admin.AuthUserGrantRoleRequest("root", "root"))
        await site.call("Auth/AuthEnable", admin.AuthEnableRequest())

    async def disable_auth(self, site, rng):
        await site.call("Auth/AuthDisable", admin.AuthDisableRequest())

    async def raise_alarm(self, site, rng):
        """If this fails in between, a remedy disarms it."""
        member = site.any_host().replica.me
        request = pb.AlarmRequest(pb.AlarmAction.ACTIVATE, member, pb.AlarmType.NOSPACE)
        await site.call("Maintenance/Alarm", request)
        await asyncio.sleep(rng.uniform(0, 0.1))
        await site.disarm(pb.AlarmType.NOSPACE)

    async def disarm_alarms(self, site, rng):
        """That includes the fence of a takeover."""
        await site.disarm(*pb.AlarmType)

    async def purge_history(self, site, rng):
        prefix = rng.choice((b"/tree/ab", b"/tree/ab", b"/tree", b"bulk/", b"w/a"))
        self.purged.add(prefix)
        query = {"prefix": b64encode(prefix).decode()}
        await self.world.api.request(site.any_host(), "POST", "/vard/history/purge", query)

    async def compact(self, site, rng):
        revision = (await site.call("KV/Range", pb.RangeRequest(b"k"))).header.revision
        await site.call("KV/Compact", pb.CompactionRequest(revision, physical=rng.random() < 0.5))

    async def defragment(self, site, rng):
        await site.call("Maintenance/Defragment", admin.DefragmentRequest())

    async def move_leader(self, site, rng):
        request = admin.MoveLeaderRequest(site.any_host().replica.me)
        leader = rng.choice(site.leaders or site.hosts)
        await self.world.api.call(leader, "Maintenance/MoveLeader", request)


ACTIONS = (
    Operator.wipe_disk,
    Operator.damage_disk,
    Operator.return_old_disk,
    Operator.start_duplicate,
    Operator.start_copy,
    Operator.add_member,
    Operator.add_absent_learners,
    Operator.remove_member,
    Operator.shrink,
    Operator.restart_all,
    Operator.move_leader,
)

ROUTINE = (
    Operator.enable_auth,
    Operator.disable_auth,
    Operator.raise_alarm,
    Operator.disarm_alarms,
    Operator.purge_history,
    Operator.compact,
    Operator.defragment,
)
"""These leave the members alone, so they can come more often."""

TAKEOVERS = (Operator.take_over, Operator.promote_by_force)
