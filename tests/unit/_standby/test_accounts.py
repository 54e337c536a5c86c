import random
from contextlib import suppress

from vard_http._protobuf import administration as admin
from vard_http._standby.accounts import Accounts, has_same_passwords, with_known_passwords
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.mvcc.errors import StatusError


def random_change(rng):
    user, role = rng.choice(("root", "ann")), rng.choice(("root", "ops"))
    key, end = rng.choice((b"a", b"b")), rng.choice((b"", b"z"))
    password = str(rng.random())
    grants = [
        admin.AuthUserGrantRoleRequest(user, role),
        admin.AuthRoleGrantPermissionRequest(role, admin.Permission(rng.randrange(2), key, end)),
        admin.AuthUserAddRequest(user, hashedPassword=password),
        admin.AuthRoleAddRequest(role),
    ]
    others = [
        admin.AuthUserChangePasswordRequest(user, hashedPassword=password),
        admin.AuthUserDeleteRequest(user),
        admin.AuthUserRevokeRoleRequest(user, role),
        admin.AuthRoleDeleteRequest(role),
        admin.AuthRoleRevokePermissionRequest(role, key, end),
        admin.AuthEnableRequest(),
        admin.AuthDisableRequest(),
    ]
    return rng.choice(2 * grants + others)


def test_a_copy_without_a_snapshot_is_exact():
    rng = random.Random(0)
    source = AuthStore(lambda *_: None)
    spared = 0
    for _ in range(2000):
        copy = AuthStore(lambda *_: None)
        copy.load(source.metadata())
        for _ in range(rng.randrange(1, 7)):
            with suppress(StatusError):
                source.execute(random_change(rng))
        shown = Accounts.of(source)
        if has_same_passwords(Accounts.of(copy), shown, source.revision - copy.revision):
            assert with_known_passwords(shown, copy, 0) == with_known_passwords(shown, source, 0)
            spared += source.revision > copy.revision
    assert spared > 500
