"""Random v3 histories for a real etcd, and a reader of everything that a server has stored."""

import contextlib
import io

import bcrypt
import grpc

from tests.harness.clients.rpc import Rpc
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.keys.etcd_rows import read_revision_key

KEYS = (b"a", b"a\xff", b"b", b"c", b"d")
USERS = ("ann", "bob")
ROLES = ("r1", "r2")
LEASES = (1, 2, 1 << 62)
"""No ID is negative: etcd 3.5.1 loses such a lease when it restarts, but the import keeps it."""
PASSWORDS = ("secret", "", "p\udcfc", "long" * 18)
KEEP_ALARMS = ("--quota-mode=alarm", "--auto-disarm-nospace=false")
"""Without these flags, vard_http ends a NOSPACE alarm that has no cause."""


def log_in(rpc, user, password="secret"):
    """Returns the metadata for the user's calls, which is empty if the login fails."""
    rpc.metadata = ()
    request = admin.AuthenticateRequest(name=user, password=password)
    try:
        token = rpc.call("Auth/Authenticate", request, admin.AuthenticateResponse).token
    except grpc.RpcError:
        return ()
    return (("token", token),)


class History:
    """Sends random requests. Many fail, but etcd has written most of those to its log too."""

    def __init__(self, rpc, rng):
        self._rpc = rpc
        self._rng = rng
        self._revision = 1
        self._logins = {}

    def send(self, method, request):
        with contextlib.suppress(grpc.RpcError):
            header = self._rpc.call(method, request, admin.Headed).header
            self._revision = max(self._revision, header.revision if header else 0)

    def add_accounts(self):
        for user, role in (("root", "root"), *zip(USERS, ROLES, strict=True)):
            permission = admin.Permission(permType=2, key=b"a", range_end=b"c")
            grant = admin.AuthRoleGrantPermissionRequest(name=role, perm=permission)
            self.send("Auth/UserAdd", admin.AuthUserAddRequest(name=user, password="secret"))
            self.send("Auth/RoleAdd", admin.AuthRoleAddRequest(name=role))
            self.send("Auth/RoleGrantPermission", grant)
            self.send("Auth/UserGrantRole", admin.AuthUserGrantRoleRequest(user=user, role=role))
        self.send("KV/Put", pb.PutRequest(b"first"))

    def run(self, steps, *, commits):
        """With `commits`, it also sends the requests that make etcd write its database."""
        rng = self._rng
        kinds = [self._write, self._alarm, self._account_change, self._committing]
        for make in rng.choices(kinds, [20, 3, 3, 4 * commits], k=steps):
            user = rng.choice(("root", "root", *USERS, "nobody"))
            # A token that is kept may be from before the last change of users and roles.
            if user not in self._logins or rng.random() < 0.7:
                self._logins[user] = log_in(self._rpc, user)
            self._rpc.metadata = self._logins[user]
            self.send(*make())

    def _range(self):
        return self._rng.choice(KEYS), self._rng.choice((b"", b"", b"c", b"\0"))

    def _put(self):
        rng = self._rng
        put = pb.PutRequest(rng.choice(KEYS), prev_kv=rng.random() < 0.3)
        put.lease = rng.choice((0, 0, 0, *LEASES))
        put.ignore_value = rng.random() < 0.1
        if not put.ignore_value:
            put.value = rng.randbytes(rng.choices((0, 5, 300_000), (5, 30, 1))[0])
        return put

    def _txn(self, depth=2):
        rng = self._rng
        key, end = self._range()
        compare = pb.Compare(key=key, range_end=end, result=rng.randrange(4), version=1)
        branches = [[self._operation(depth) for _ in range(rng.randrange(3))] for _ in range(2)]
        return pb.TxnRequest([compare] * rng.randrange(2), *branches)

    def _operation(self, depth):
        match self._rng.randrange(6 if depth else 4):
            case 0 | 1:
                return pb.RequestOp(request_put=self._put())
            case 2:
                read = pb.RangeRequest(*self._range(), revision=self._rng.choice((0, 0, 1, 9999)))
                return pb.RequestOp(request_range=read)
            case 3:
                key = self._rng.choice(KEYS)
                return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key))
        return pb.RequestOp(request_txn=self._txn(depth - 1))

    def _write(self):
        rng = self._rng
        grant = pb.LeaseGrantRequest(rng.choice((9000, 9001, 1 << 62)), rng.choice(LEASES))
        return rng.choice((
            *[("KV/Put", self._put()), ("KV/Txn", self._txn())] * 4,
            ("KV/DeleteRange", pb.DeleteRangeRequest(*self._range(), rng.random() < 0.5)),
            ("Lease/LeaseGrant", grant),
            ("Lease/LeaseGrant", grant),
            ("Lease/LeaseRevoke", pb.LeaseRevokeRequest(rng.choice(LEASES))),
        ))  # fmt: skip

    def _alarm(self):
        rng = self._rng
        action = pb.AlarmAction.ACTIVATE if rng.random() < 0.25 else pb.AlarmAction.DEACTIVATE
        alarm, member = rng.choice(((1, 7), (1, 7), (2, 7), (2, 7), (1, 1 << 63), (0, 7)))
        return "Maintenance/Alarm", pb.AlarmRequest(action=action, memberID=member, alarm=alarm)

    def _account_change(self):
        rng = self._rng
        user = rng.choice((*USERS, "eve", "j\udcfcrgen"))
        role = rng.choice(ROLES)
        key, end = self._range()
        password = rng.choice(PASSWORDS)
        options = admin.UserAddOptions(no_password=rng.random() < 0.3)
        permission = admin.Permission(permType=rng.randrange(3), key=key, range_end=end)
        name, fields = rng.choice((
            ("UserAdd", {"name": user, "password": password, "options": options}),
            ("UserChangePassword", {"name": user, "password": password}),
            ("UserDelete", {"name": rng.choice(("eve", "bob"))}),
            ("UserGrantRole", {"user": user, "role": role}),
            ("UserRevokeRole", {"name": user, "role": role}),
            ("RoleAdd", {"name": role}),
            ("RoleDelete", {"role": "r2"}),
            ("RoleGrantPermission", {"name": role, "perm": permission}),
            ("RoleRevokePermission", {"role": role, "key": key, "range_end": end}),
        ))  # fmt: skip
        return f"Auth/{name}", getattr(admin, f"Auth{name}Request")(**fields)

    def _committing(self):
        revision = self._rng.randint(1, self._revision)
        return self._rng.choice((
            ("KV/Compact", pb.CompactionRequest(revision=revision, physical=True)),
            ("Auth/AuthEnable", admin.AuthEnableRequest()),
            ("Auth/AuthEnable", admin.AuthEnableRequest()),
            ("Auth/AuthDisable", admin.AuthDisableRequest()),
        ))  # fmt: skip


def download(server):
    """Returns a snapshot and HashKV's result, once the server has applied its whole log."""
    with Rpc(server) as rpc:
        # Listing alarms is linearizable, and works under any alarm. It may need a user.
        with contextlib.suppress(grpc.RpcError):
            rpc.start("Maintenance/Alarm", pb.AlarmRequest()).result()
        rpc.metadata = log_in(rpc, "root")
        hashed = rpc.call("Maintenance/HashKV", admin.HashKVRequest(), admin.HashKVResponse)
        stream = rpc.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")
        parts = stream(b"", TIMEOUT_SECONDS, rpc.metadata)
        snapshot = b"".join(decode(admin.SnapshotResponse, part).blob for part in parts)
    return snapshot, (hashed.header.revision, hashed.compact_revision, hashed.hash)


def content_of(snapshot, hashed):
    """Returns the result of `download` in a form that is equal for equal data."""
    bucket = DatabaseReader(io.BytesIO(snapshot), "the snapshot").bucket
    auth = dict(bucket(b"auth"))
    roles = [decode(admin.Role, value) for _, value in bucket(b"authRoles")]
    _, compacted, _ = hashed

    def is_compacted(key):
        """Later releases of 3.5 keep a deletion at the compacted revision, and do not hash it."""
        revision, _, is_deletion = read_revision_key(key)
        return is_deletion and revision <= compacted

    return {
        "hash": hashed,
        "rows": [(key, hash(value)) for key, value in bucket(b"key") if not is_compacted(key)],
        "leases": list(bucket(b"lease")),
        "alarms": list(bucket(b"alarm")),
        "auth": (any(auth.get(b"authEnabled", b"")), auth[b"authRevision"]),
        "roles": {role.name: sorted(map(repr, role.keyPermission)) for role in roles},
        "users": [_describe(decode(admin.User, value)) for _, value in bucket(b"authUsers")],
    }


def _describe(user):
    """etcd 3.4 salts a password again when it replays its log, so hashes cannot be compared."""
    if user.options and user.options.no_password:
        return user.name, user.roles
    passwords = (each.encode("utf-8", "surrogateescape") for each in PASSWORDS if user.password)
    matching = (each for each in passwords if bcrypt.checkpw(each, user.password))
    return user.name, user.roles, next(matching, None)
