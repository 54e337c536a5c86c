"""A member lacks an acknowledged change, and gets every request whose response depends on it."""

import asyncio
from itertools import count

from tests.simulated.simulator.members import copies
from tests.simulated.simulator.members.api import PASSWORD
from tests.simulated.simulator.members.clients.requests import PREFIX_END
from tests.simulated.simulator.members.clients.v3 import LONG_TTL
from tests.simulated.simulator.members.drills import check_copy
from tests.simulated.simulator.members.oracle.stores import V2_ROOT
from tests.simulated.simulator.members.script import attempt, suite, until
from tests.simulated.simulator.members.situations.situation import Situation
from tests.simulated.simulator.model import v2
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http.raft import NOBODY

_KEY = b"w/a"
_PATH = f"{V2_ROOT}/a"
_LEASE_ID = 1
_USER = "ann"
_ROLE = "red"
_ELECTION = b"lock-lagging"


class _Lagging(Situation):
    """Each change takes one entry, and returns a function that lists the affected requests."""

    def __init__(self, world, rng):
        super().__init__(world, rng)
        self.changes = (
            self._put,
            self._set_v2,
            self._toggle_lease,
            self._toggle_permission,
            self._log_in_again,
            self._proclaim,
            self._add_role,
        )
        self._numbers = count()
        self._candidate = None
        self._shared_lease = 0

    async def set_up(self):
        await self.enable_auth()
        await self.write(admin.AuthRoleAddRequest(_ROLE))
        await self.write(admin.AuthUserAddRequest(_USER, PASSWORD))
        await self.write(admin.AuthUserGrantRoleRequest(_USER, _ROLE))
        won = await self.write(admin.CampaignRequest(_ELECTION, await self.grant(), b"first"))
        self._candidate = won.leader
        self._shared_lease = await self.grant()
        await self.write(pb.PutRequest(b"w/b", lease=self._shared_lease))
        for change in self.changes[: self.rng.randrange(len(self.changes))]:
            await change()

    async def run_case(self, case):
        for user in ("root", _USER):  # A member that has restarted may have forgotten the tokens.
            await self.log_in(user)
        await self.until_settled()
        await super().run_case(case)

    async def lacks_a_put(self):
        await self._lacks_one_entry(self._put)

    async def lacks_a_v2_write(self):
        await self._lacks_one_entry(self._set_v2)

    async def lacks_a_lease_change(self):
        await self._lacks_one_entry(self._toggle_lease)

    async def lacks_a_permission_change(self):
        await self._lacks_one_entry(self._toggle_permission)

    async def lacks_a_login(self):
        await self._lacks_one_entry(self._log_in_again)

    async def lacks_a_proclamation(self):
        await self._lacks_one_entry(self._proclaim)

    async def lacks_a_role(self):
        await self._lacks_one_entry(self._add_role)

    async def _lacks_one_entry(self, change):
        """The confirmation of its reads then overtakes that entry."""
        host = self.rng.choice(self.followers)
        with self.cut_off(host):
            await self.fill_windows()
            responses = await self._ask(host, [change])
            await asyncio.sleep(0.01)
        await responses

    async def awaits_an_earlier_confirmation(self):
        """That must not serve the reads which arrive after the changes."""
        host = self.rng.choice(self.followers)
        with self.blocked({(self.leader.address, host.address)}):
            earlier = self.world.spawn(attempt(self.send(host, pb.RangeRequest(_KEY))))
            await asyncio.sleep(0.01)
            await self.fill_windows()
            later = await self._ask(host, self.changes[:3])
            await asyncio.sleep(0.003)
        await asyncio.gather(earlier, later)

    async def is_down(self):
        host = self.rng.choice(self.followers)
        host.stop()
        affected = [await change() for change in self.changes]
        await self.log_in("root")
        host.start()
        await until(lambda: host.is_serving)
        await attempt(*(job for jobs_for in affected for job in jobs_for(host)))

    async def has_a_full_disk(self):
        host = self.rng.choice(self.hosts)
        with self.full_disk(host):
            await attempt(self.send(self.leader, pb.PutRequest(_KEY, b"fills the disk")))
            await until(lambda: host.replica.leader == NOBODY and self.leader is not host)
            responses = await self._ask(host, self.changes)
            await asyncio.sleep(0.2)
        await responses

    async def times_out(self):
        """Reads that share a confirmation still time out one by one."""
        host = self.rng.choice(self.followers)
        with self.cut_off(host):
            responses = [await self._ask(host, self.changes)]
            for _ in range(30):
                read = self.send_v2(host, v2.Request("get", _PATH))
                responses.append(self.world.spawn(attempt(read)))
                await asyncio.sleep(0.004)
            await asyncio.gather(*responses)

    async def misses_an_election(self):
        host, successor = self.shuffled(*self.followers)
        with self.cut_off(host):
            responses = await self._ask(host, self.changes)
            await self.move_leader(successor)
        await responses

    async def is_deposed(self):
        """It hands over, and hears nothing of its successor. So it leads for a while longer."""
        host = self.leader
        with self.blocked({(each.address, host.address) for each in self.followers}):
            handing_over = self.world.spawn(self.move_leader())
            await until(lambda: self.leader is not host)
            responses = await self._ask(host, self.changes)
            await asyncio.sleep(self.rng.choice((0.05, 0.6)))
        await asyncio.gather(responses, handing_over)

    async def has_one_uncommitted_entry(self):
        await self._has_uncommitted_entries(1)

    async def has_some_uncommitted_entries(self):
        await self._has_uncommitted_entries(self.rng.randint(1, 4))

    async def _has_uncommitted_entries(self, count):
        """It may hear of the new term from a vote, before it gets the entries that replace them."""
        host = self.leader
        with self.blocked({(host.address, each.address) for each in self.followers}):
            writes = []
            for _ in range(count):
                put = pb.PutRequest(_KEY, b"%d" % next(self._numbers))
                writes.append(self.world.spawn(attempt(self.send(host, put))))
                await asyncio.sleep(0.005)
            await until(lambda: self.leader is not host)
            await self._put()
        await self.until_settled()
        await self.restart(host)
        await asyncio.gather(*writes)

    async def _ask(self, host, changes):
        """Returns a task that awaits the responses."""
        affected = [await change() for change in changes]
        jobs = self.shuffled(*(job for jobs_for in affected for job in jobs_for(host)))
        return self.world.spawn(attempt(*jobs))

    def _sending(self, *requests, user="root"):
        return lambda host: [self.send(host, each, user) for each in requests]

    async def _put(self):
        put = await self.write(pb.PutRequest(_KEY, b"%d" % next(self._numbers)))
        read = pb.RangeRequest(_KEY)
        latest = pb.RangeRequest(_KEY, revision=put.header.revision)
        listing = pb.RangeRequest(b"w/", PREFIX_END)
        current = pb.RequestOp(request_range=read)
        stale = pb.RequestOp(request_range=pb.RangeRequest(_KEY, serializable=True))
        is_absent = pb.Compare(key=_KEY)
        sending = self._sending(
            read,
            listing,
            pb.RangeRequest(_KEY, count_only=True),
            latest,
            pb.TxnRequest([], [current]),
            pb.TxnRequest([], [stale, current]),
            pb.TxnRequest([is_absent], [], [current]),
            pb.TxnRequest([is_absent], [stale], [current]),
        )
        client = self.world.client
        return lambda host: [
            *sending(host),
            client.range_stream(host, listing, "root", 0),
            client.range_stream(host, latest, "root", 0),
            client.call_by_json(host, "/v3/kv/range", read, "root"),
            check_copy(self.world, host, copies.online_backup, self.rng),
        ]

    async def _set_v2(self):
        await attempt(self.send_v2(self.leader, v2.Request("set", _PATH, f"{next(self._numbers)}")))
        reads = (v2.Request("get", _PATH), v2.Request("get", V2_ROOT, recursive=True))
        return lambda host: [self.send_v2(host, each) for each in reads]

    async def _toggle_lease(self):
        if _LEASE_ID in self.state.leases:
            await self.write(pb.LeaseRevokeRequest(_LEASE_ID))
        else:
            await self.write(pb.LeaseGrantRequest(LONG_TTL, _LEASE_ID))
        return self._sending(
            pb.LeaseKeepAliveRequest(_LEASE_ID),
            pb.LeaseTimeToLiveRequest(_LEASE_ID),
            pb.LeaseTimeToLiveRequest(_LEASE_ID, keys=True),
        )

    async def _toggle_permission(self):
        if self.state.accounts.roles[_ROLE]:
            await self.write(admin.AuthRoleRevokePermissionRequest(_ROLE, b"w/", PREFIX_END))
        else:
            permission = admin.Permission(admin.PermissionType.READWRITE, b"w/", PREFIX_END)
            await self.write(admin.AuthRoleGrantPermissionRequest(_ROLE, permission))
        return self._as_user()

    async def _log_in_again(self):
        await self.log_in(_USER)
        return self._as_user()

    def _as_user(self):
        read = pb.RangeRequest(_KEY)
        return self._sending(
            read,
            pb.TxnRequest([], [pb.RequestOp(request_range=read)]),
            pb.PutRequest(_KEY, b"%d" % next(self._numbers)),
            pb.LeaseTimeToLiveRequest(self._shared_lease, keys=True),
            pb.LeaseKeepAliveRequest(self._shared_lease),
            admin.AuthRoleGetRequest(_ROLE),
            user=_USER,
        )

    async def _proclaim(self):
        await self.write(admin.ProclaimRequest(self._candidate, b"%d" % next(self._numbers)))
        return self._sending(admin.LeaderRequest(_ELECTION))

    async def _add_role(self):
        name = f"role{next(self._numbers)}"
        await self.write(admin.AuthRoleAddRequest(name))
        return self._sending(
            admin.AuthRoleListRequest(), admin.AuthRoleGetRequest(name), admin.AuthStatusRequest()
        )


CASES = suite(
    "lagging_members",
    _Lagging,
    (
        _Lagging.lacks_a_put,
        _Lagging.lacks_a_v2_write,
        _Lagging.lacks_a_lease_change,
        # With a second round, a member usually misses both a grant and a revocation.
        *[_Lagging.lacks_a_permission_change] * 2,
        _Lagging.lacks_a_login,
        _Lagging.lacks_a_proclamation,
        _Lagging.lacks_a_role,
        _Lagging.times_out,
        _Lagging.misses_an_election,
        *[_Lagging.is_deposed] * 2,
        *[_Lagging.awaits_an_earlier_confirmation] * 3,
        _Lagging.has_a_full_disk,
        _Lagging.is_down,
        _Lagging.has_one_uncommitted_entry,
        _Lagging.has_some_uncommitted_entries,
    ),
)
