"""Changes users and roles while the other clients act as those users."""

import asyncio
import contextlib
from functools import partial

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import PASSWORD, Failed, method_of
from tests.simulated.simulator.members.clients.driver import all_rounds, bursts
from tests.simulated.simulator.members.clients.requests import Requests
from tests.simulated.simulator.members.oracle.steps import Interval
from tests.simulated.simulator.model.state import NO_END
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.messages import AlarmAction, AlarmRequest, AlarmType

USERS = ("ann", "bob")
ROLES = ("red", "blue")

_LONG_TTL = 1000

_RANGES = ((b"w", NO_END), (b"w/", b"w/b"), (b"w/b", b"w0"), (b"w/a", b""), (b"w/c", NO_END))
"""Some adjoin. No two begin alike, because etcd's result would then depend on their order."""


def choose_user(world, rng):
    """An empty name is an anonymous client."""
    if accounts not in world.choices.workloads:
        return "root"
    return rng.choices(("root", *USERS, ""), (10, 5, 5, 1))[0]


@bursts
async def accounts(world, host, rng):
    user = rng.choice(USERS)
    role = rng.choice(ROLES)
    key, end = rng.choice(_RANGES)
    permission = admin.Permission(rng.choice((0, 1, 2, 2)), key, end)
    password = rng.choice((PASSWORD, PASSWORD, PASSWORD, "other"))
    known = world.v3.step_of(host.replica).state.accounts
    weighted = (
        (0.2 if user in known.users else 10, admin.AuthUserAddRequest(user, PASSWORD)),
        (0.5 if role in known.roles else 10, admin.AuthRoleAddRequest(role)),
        (4, admin.AuthUserGrantRoleRequest(user, role)),
        (6, admin.AuthRoleGrantPermissionRequest(role, permission)),
        (3, admin.AuthRoleRevokePermissionRequest(role, key, end)),
        (1, admin.AuthUserRevokeRoleRequest(user, role)),
        (0.5, admin.AuthUserChangePasswordRequest(user, password)),
        (0.3, admin.AuthUserDeleteRequest(user)),
        (0.5, admin.AuthRoleDeleteRequest(role)),
        (0.2, admin.AuthUserDeleteRequest("root")),
        (0.2, admin.AuthUserRevokeRoleRequest("root", "root")),
        (0.3, admin.AuthenticateRequest(user, password)),
        (2, admin.AuthUserGetRequest(user)),
        (2, admin.AuthRoleGetRequest(role)),
        (1, admin.AuthUserListRequest()),
        (1, admin.AuthRoleListRequest()),
        (1, admin.AuthStatusRequest()),
        (0 if "root" in known.users else 20, admin.AuthUserAddRequest("root", PASSWORD)),
        (0 if known.is_enabled else 20, admin.AuthUserGrantRoleRequest("root", "root")),
        (0 if known.is_enabled else 20, admin.AuthEnableRequest()),
    )
    weights, requests = zip(*weighted, strict=True)
    (request,) = rng.choices(requests, weights)
    caller = rng.choice(("root", choose_user(world, rng)))
    await world.client.call(host, method_of(request), request, user=caller)


async def administration(world, host, rng):
    await all_rounds(_administer(world, host, rng), _share_lease(world, host, rng))


async def _share_lease(world, host, rng):
    """A member remembers whether a user may touch all keys of a lease, while these change."""
    call = partial(world.client.call, host)
    lease = await call("Lease/LeaseGrant", pb.LeaseGrantRequest(_LONG_TTL))
    keys = [Requests(world, host, rng).key() for _ in range(4)]
    for key, lease_id in (*((each, lease.ID) for each in keys), *((each, 0) for each in keys)):
        await call("KV/Put", pb.PutRequest(key, lease=lease_id))
        query = pb.LeaseTimeToLiveRequest(lease.ID, keys=True)
        renewal = pb.LeaseKeepAliveRequest(lease.ID)
        with contextlib.suppress(Failed):
            await all_rounds(
                *(call("Lease/LeaseTimeToLive", query, user=user) for user in USERS),
                *(call("Lease/LeaseKeepAlive", renewal, user=user) for user in USERS),
            )
    await call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(lease.ID))


async def _administer(world, host, rng):
    """None of these changes anything, and each needs the role root."""
    method, request = rng.choice(
        (
            ("Maintenance/Hash", admin.HashRequest()),
            ("Maintenance/Defragment", admin.DefragmentRequest()),
            ("Maintenance/Alarm", AlarmRequest(AlarmAction.DEACTIVATE, 1, AlarmType.CORRUPT)),
            ("Cluster/MemberUpdate", admin.MemberUpdateRequest(host.replica.me, [host.peer_url])),
        )
    )
    interval = Interval(world.v3, host)
    async with world.api.open(host, "GET", "/vard/backup", token="Basic Og==") as response:  # ":"
        has_users = all(step.state.accounts.users for step in interval.steps())
        require(response.status != 200 or not has_users, "permissions_hold", "a backup")
    await world.api.call(host, method, request, user=rng.choice((*USERS, "")))
    await asyncio.sleep(0.3)
