"""Cases after which a standby must have its source's users, roles and passwords.

It sees no password, and infers from the auth revision whether one has changed. So most changes
here come with a new password, which any error in that count would hide.
"""

import contextlib
from unittest import mock

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import PASSWORD
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.model import accounts as model
from tests.simulated.simulator.model.state import Rejected
from vard_http._protobuf import administration as admin
from vard_http._standby import reconciler
from vard_http._standby.accounts import Accounts, has_same_passwords

_USERS = ("ann", "bob", "eve")
_ROLES = ("red", "blue", "root")
_KEYS = (b"a", b"b", b"c")

_GENERATED_SERIES = 1500


def _random_change(rng):
    user = rng.choice(_USERS)
    role = rng.choice(_ROLES)
    key = rng.choice(_KEYS)
    weighted = (
        (3, admin.AuthUserAddRequest(user, "other")),
        (3, admin.AuthRoleAddRequest(role)),
        (4, admin.AuthUserGrantRoleRequest(user, role)),
        (5, admin.AuthRoleGrantPermissionRequest(role, admin.Permission(rng.randrange(3), key))),
        (3, admin.AuthRoleRevokePermissionRequest(role, key)),
        (3, admin.AuthUserRevokeRoleRequest(user, role)),
        (2, admin.AuthUserDeleteRequest(user)),
        (1, admin.AuthRoleDeleteRequest(rng.choice(_ROLES[:-1]))),
    )
    weights, requests = zip(*weighted, strict=True)
    return rng.choices(requests, weights)[0]


def _valid_changes(accounts, rng, count):
    """Returns the requests, and the model's accounts after them."""
    requests = []
    while len(requests) < count:
        request = _random_change(rng)
        with contextlib.suppress(Rejected):
            accounts, _ = model.execute(accounts, request)
            requests.append(request)
    return requests, accounts


def new_password(user="owner"):
    """Its hash is another one each time."""
    return admin.AuthUserChangePasswordRequest(user, PASSWORD)


async def add_users(drill):
    if "root" not in drill.state.accounts.users:
        await drill.send(
            admin.AuthUserAddRequest("root", PASSWORD),
            admin.AuthUserGrantRoleRequest("root", "root"),
            admin.AuthUserAddRequest("owner", PASSWORD),
        )
        await drill.until_equal()


async def _change(drill, count, *others):
    requests, _ = _valid_changes(drill.state.accounts, drill.rng, count)
    await drill.send(*requests, *others)
    await drill.until_equal()


async def change_accounts(drill):
    await add_users(drill)
    with drill.without_warnings():
        await _change(drill, 12)
        await _change(drill, 0, admin.AuthEnableRequest())
        await _change(drill, 1, new_password())
        await _change(drill, 0, admin.AuthRoleAddRequest("new"))
        await _change(drill, 0, admin.AuthRoleDeleteRequest("new"), new_password())
        await _change(drill, 0, admin.AuthDisableRequest())


async def grant_to_root(drill):
    """etcd 3.6 shows one permission for this role, whatever it was granted."""
    await add_users(drill)
    if "root" not in drill.state.accounts.roles:
        await _change(drill, 0, admin.AuthRoleAddRequest("root"))
    permission = admin.Permission(key=b"for root")
    await _change(drill, 0, admin.AuthRoleGrantPermissionRequest("root", permission))
    await _change(drill, 0, new_password())


async def change_while_read(drill):
    """The standby's reading of the accounts is then not of one moment."""
    await add_users(drill)
    await _change(drill, 0, admin.AuthUserAddRequest("brief", PASSWORD))
    grant = admin.AuthUserGrantRoleRequest("owner", "root")
    for change in (admin.AuthUserDeleteRequest("brief"), grant):
        with link.delaying(admin.AuthUserGetRequest) as reading:
            await drill.send(new_password())
            await reading.begun()
            await drill.send(change)
        await drill.until_equal()
    await _change(drill, 0, admin.AuthUserRevokeRoleRequest("owner", "root"))


async def follow_etcd_3_4(drill):
    await add_users(drill)
    with link.like_etcd_3_4(has_metrics=True):
        await _change(drill, 0, admin.AuthEnableRequest())
        await _change(drill, 1, new_password())
        await _change(drill, 0, admin.AuthDisableRequest())
    with (
        link.like_etcd_3_4(has_metrics=False),
        mock.patch.object(reconciler, "_BLIND_ACCOUNTS_SECONDS", 0.3),
    ):
        await _change(drill, 0, new_password())


def _as_shown(accounts):
    users = {name: sorted(user.roles) for name, user in accounts.users.items()}
    roles = {
        name: [admin.Permission(how, key, end) for (key, end), how in sorted(grants.items())]
        for name, grants in accounts.roles.items()
    }
    return Accounts(accounts.is_enabled, users, roles)


async def count_changes(drill):
    """Continues the source's accounts on the model, which costs far less than a snapshot each."""
    await add_users(drill)
    rng = drill.rng
    switches = (admin.AuthEnableRequest(), admin.AuthDisableRequest())
    new = drill.state.accounts
    for _ in range(_GENERATED_SERIES):
        old = new
        requests, new = _valid_changes(old, rng, rng.randrange(4))
        for request in (rng.choice(switches), *[new_password()] * rng.choice((0, 1, 1, 2, 3))):
            new, _ = model.execute(new, request)
            requests.append(request)
        hidden = [each for each in requests if hasattr(each, "password")]
        if any(each.name in new.users for each in hidden):
            rise = new.revision - old.revision
            is_missed = has_same_passwords(_as_shown(old), _as_shown(new), rise)
            require(not is_missed, "the_standby_is_exact", requests)


FUNCTIONS = (change_accounts, grant_to_root, change_while_read, follow_etcd_3_4, count_changes)
