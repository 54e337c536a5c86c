"""Makes and undoes each change of the accounts, and sends a user's requests after each step.

A member caches permissions, and stores accounts apart from keys, so either can miss a change.
"""

import asyncio
from base64 import b64encode
from functools import partial

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import copies
from tests.simulated.simulator.members.api import PASSWORD, Failed
from tests.simulated.simulator.members.clients.tokens import idle_tokens
from tests.simulated.simulator.members.clients.watchers import watching
from tests.simulated.simulator.members.drills import check_copy
from tests.simulated.simulator.members.script import attempt, suite
from tests.simulated.simulator.members.situations.situation import Situation
from tests.simulated.simulator.model.permissions import DENIED
from tests.simulated.simulator.model.state import NO_END
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

_USER = "ann"
_ROLE = "red"
_BASE_ROLE = "base"
_OWN_KEY = b"own"
"""The user may always use it, so that a Txn has only one part that may be forbidden."""

_RANGES = ((b"w/a", b""), (b"w/b", b"w/c"), (b"w/c", NO_END))
_PREFIXES = ((b"w/a", b""), (b"w/a", b"w/b"), (b"w/b", b"w/c"), (_OWN_KEY, b"owo"))
_WATCHED = (*_RANGES, *((key, NO_END) for key, _ in _RANGES[:2]), (b"w/a", b"w/c"))


def _grant(role, access, key, end=b""):
    return admin.AuthRoleGrantPermissionRequest(role, admin.Permission(access, key, end))


def _revocation_of(grant):
    return admin.AuthRoleRevokePermissionRequest(grant.name, grant.perm.key, grant.perm.range_end)


class _Permissions(Situation):
    def __init__(self, world, rng):
        super().__init__(world, rng)
        self._tokens = {}
        """An ordered set of all that the user has had."""
        accesses = self.shuffled(*admin.PermissionType)
        self._grants = [
            _grant(_ROLE, access, *each) for access, each in zip(accesses, _RANGES, strict=True)
        ]

    def _choose_probes(self):
        return [
            *(make(key) for make in (pb.RangeRequest, pb.PutRequest) for key, _ in _RANGES),
            *(self._choose_part(*each) for each in _RANGES * 2),
            *(self._in_a_txn(self._choose_part(*each)) for each in _RANGES * 5),
        ]

    def _choose_part(self, key, end):
        prev_kv = self.rng.random() < 0.5
        end = self.rng.choice((end, end, b"", NO_END))
        return self.rng.choice(
            (
                pb.RangeRequest(key, end),
                pb.PutRequest(key, prev_kv=prev_kv),
                pb.DeleteRangeRequest(key, end, prev_kv),
            )
        )

    def _in_a_txn(self, part, depth=0):
        own = pb.RequestOp(request_range=pb.RangeRequest(_OWN_KEY))
        if isinstance(part, pb.RangeRequest) and self.rng.random() < 0.6:
            return pb.TxnRequest([pb.Compare(key=part.key, range_end=part.range_end)], [own])
        if not depth and self.rng.random() < 0.3:
            part = self._in_a_txn(part, depth + 1)
        field = {
            pb.RangeRequest: "request_range",
            pb.PutRequest: "request_put",
            pb.DeleteRangeRequest: "request_delete_range",
            pb.TxnRequest: "request_txn",
        }[type(part)]
        padding = [own] * self.rng.choice((1, 1, 6))  # A large Txn is authorized in slices.
        branches = self.shuffled([own], self.shuffled(*padding, pb.RequestOp(**{field: part})))
        return pb.TxnRequest([pb.Compare(self.rng.randrange(2), key=_OWN_KEY)], *branches)

    async def set_up(self):
        for request in (
            admin.AuthRoleAddRequest(_BASE_ROLE),
            _grant(_BASE_ROLE, admin.PermissionType.READWRITE, _OWN_KEY),
            admin.AuthRoleAddRequest(_ROLE),
            *self._grants,
            *self._adding_user(),
        ):
            await self.write(request)
        await self.enable_auth()
        await self.restart(self.leader)
        await self.log_in(_USER)
        await self._probe()

    def _adding_user(self):
        roles = (admin.AuthUserGrantRoleRequest(_USER, each) for each in (_BASE_ROLE, _ROLE))
        return admin.AuthUserAddRequest(_USER, PASSWORD), *roles

    async def _change_and_undo(self, change, *undoing):
        await self.step(change)
        await attempt(check_copy(self.world, self.leader, copies.online_backup, self.rng))
        if self.rng.random() < 0.5:
            await self.restart(self.leader)
        for request in undoing:
            await self.step(request)

    async def revoke_each_permission(self):
        for grant in self.shuffled(*self._grants):
            await self._change_and_undo(_revocation_of(grant), grant)

    async def change_access(self):
        grant = self.rng.choice(self._grants)
        access = (grant.perm.permType + 1) % len(admin.PermissionType)
        changed = _grant(_ROLE, access, grant.perm.key, grant.perm.range_end)
        await self._change_and_undo(changed, grant)

    async def revoke_role(self):
        await self._change_and_undo(
            admin.AuthUserRevokeRoleRequest(_USER, _ROLE),
            admin.AuthUserGrantRoleRequest(_USER, _ROLE),
        )

    async def grant_root(self):
        await self._change_and_undo(
            admin.AuthUserGrantRoleRequest(_USER, "root"),
            admin.AuthUserRevokeRoleRequest(_USER, "root"),
        )

    async def delete_role(self):
        await self._change_and_undo(
            admin.AuthRoleDeleteRequest(_ROLE),
            admin.AuthRoleAddRequest(_ROLE),
            *self._grants,
            admin.AuthUserGrantRoleRequest(_USER, _ROLE),
        )

    async def delete_user(self):
        await self._change_and_undo(admin.AuthUserDeleteRequest(_USER), *self._adding_user())

    async def change_password(self):
        await self._change_and_undo(
            admin.AuthUserChangePasswordRequest(_USER, "other"),
            admin.AuthUserChangePasswordRequest(_USER, PASSWORD),
        )

    async def disable_auth(self):
        await self._change_and_undo(admin.AuthDisableRequest(), admin.AuthEnableRequest())

    async def step(self, request):
        await self.write(request)
        read = pb.RangeRequest(_OWN_KEY)
        self._tokens[self.world.site.tokens.get(_USER)] = None
        send = partial(self.world.client.send, self.leader, "KV/Range", read, pb.RangeResponse)
        await attempt(*map(send, self._tokens))
        await attempt(self.send(self.leader, read, _USER))  # This logs in if necessary.
        await self._probe()
        await attempt(self._probe_history(*self.rng.choice(_PREFIXES)))

    async def _probe_history(self, key, end):
        """It needs the same permission as a Range."""
        try:
            await self.send(self.leader, pb.RangeRequest(key, end), _USER)
            is_allowed = True
        except Failed as error:
            if DENIED not in str(error):
                raise
            is_allowed = False
        query = {"api": 3, "key": b64encode(key).decode(), "below": bool(end)}
        token = self.world.site.tokens.get(_USER)
        async with self.world.api.open(self.leader, "POST", "/vard/history", query, token) as reply:
            await reply.read(1 << 20)
        require((reply.status != 403) == is_allowed, "permissions_hold", (query, reply.status))

    async def log_in_during_a_change(self):
        """The password changes after it has been verified, or just before."""
        for delay in (0, 0.0005, 0.001, 0.002):
            change = self.world.spawn(self.write(admin.AuthUserChangePasswordRequest(_USER, "new")))
            await asyncio.sleep(delay * self.rng.random())
            await self.log_in(_USER)
            await change
            await self.step(admin.AuthUserChangePasswordRequest(_USER, PASSWORD))

    async def let_tokens_age(self):
        """Each use gives a token its full TTL again, whichever others are issued."""
        await self.log_in(_USER)
        for _ in range(2):
            await asyncio.sleep(0.8 * self.world.choices.token_seconds)
            await self.write(admin.AuthenticateRequest(_USER, PASSWORD))
            await attempt(self.send(self.leader, pb.RangeRequest(_OWN_KEY), _USER))
        await attempt(idle_tokens(self.world, self.leader, self.rng))
        await self.log_in(_USER)

    async def share_lease(self):
        """A member remembers whether the user may touch all keys of a lease, while these change."""
        await self.write(_grant(_BASE_ROLE, admin.PermissionType.READWRITE, b"shared/", b"shared0"))
        lease = await self.grant()
        requests = (
            pb.LeaseKeepAliveRequest(lease),
            pb.LeaseTimeToLiveRequest(lease, keys=True),
            pb.PutRequest(b"shared/a", lease=lease),
            pb.LeaseLeasesRequest(),
        )
        others = self.shuffled(b"shared0", b"shared/c", *(key for key, _ in _RANGES))
        changes = [(b"shared/a", lease), (b"shared/b", lease)]
        changes += [(key, each) for key in others for each in (lease, 0)]
        for key, each in changes:
            await self.write(pb.PutRequest(key, lease=each))
            await attempt(*(self.send(self.leader, request, _USER) for request in requests))

    async def _probe(self):
        host = self.leader
        creates = [pb.WatchCreateRequest(key, end) for key, end in self.rng.sample(_WATCHED, 2)]
        async with watching(self.world, host, creates, user=_USER):
            pass
        probes = self._choose_probes()
        anonymous = self.send(host, self.rng.choice(probes), "")
        await attempt(anonymous, *(self.send(host, each, _USER) for each in probes))


CASES = suite(
    "changing_permissions",
    _Permissions,
    (
        _Permissions.revoke_each_permission,
        _Permissions.change_access,
        _Permissions.revoke_role,
        _Permissions.grant_root,
        _Permissions.delete_role,
        _Permissions.delete_user,
        _Permissions.change_password,
        _Permissions.disable_auth,
        _Permissions.log_in_during_a_change,
        _Permissions.let_tokens_age,
    ),
    last=[_Permissions.share_lease],  # It does not undo its grant.
)
