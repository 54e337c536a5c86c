"""The helpers that several tests of the v3 services share."""

import msgspec

from vard_http._protobuf import administration as pb
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.mvcc.log.commands import KIND_ACCESS, KIND_V3


def drop_batch_support(replica):
    """Makes the only member look like one of an older version, which cannot apply batches."""
    cluster = replica.cluster
    (member,) = cluster.members.values()
    old_member = msgspec.structs.replace(member, commands=frozenset({KIND_V3, KIND_ACCESS}))
    replica.machine.cluster = msgspec.structs.replace(cluster, members={member.id: old_member})


def enabled_auth():
    """Returns an enabled AuthStore with the users "root" and "u"."""
    auth = AuthStore(lambda name, value: None)
    for name in ("root", "u"):
        auth.execute(pb.AuthUserAddRequest(name=name, hashedPassword=f"hash of {name}"))
    auth.execute(pb.AuthUserGrantRoleRequest(user="root", role="root"))
    auth.execute(pb.AuthEnableRequest())
    return auth
