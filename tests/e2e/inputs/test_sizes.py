"""The same steps for inputs that are too large or too many to be drawn at random."""

from contextlib import closing

import pytest

from tests.e2e.inputs.system import System
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

MB = 1_000_000
QUOTA_BYTES = 20 * MB

COPY = pb.PutRequest(b"k", ignore_value=True)


def put_one_large_value(root):
    root.do("KV/Put", pb.PutRequest(b"k", bytes(70 * MB)))


def add_large_roles(root):
    for number in range(10):
        role = str(number)
        root.do("Auth/RoleAdd", admin.AuthRoleAddRequest(role))
        permission = admin.Permission(key=role.encode() * 7 * MB)
        root.do("Auth/RoleGrantPermission", admin.AuthRoleGrantPermissionRequest(role, permission))


@pytest.mark.parametrize("write", [put_one_large_value, add_large_roles])
def test_70_mb_in_one_place_are_replicated_and_backed_up(write):
    with closing(System("--max-request-bytes=104857600", "--election-timeout=10000")) as system:
        with system.root() as root:
            write(root)
        system.check_members()
        assert system.send_snapshot()
        system.back_up_and_restore(as_etcd=False)
        system.check_members()


def test_concurrent_writes_through_all_members_stop_at_the_quota():
    bursts = [
        ("KV/Put", [COPY] * 300),
        ("KV/Txn", [pb.TxnRequest(success=[pb.RequestOp(request_put=COPY)])] * 300),
        ("KV/Put", [pb.PutRequest(b"k", bytes(MB))] * 60),
    ]
    with closing(System(f"--quota-backend-bytes={QUOTA_BYTES}", "--quota-mode=alarm")) as system:
        for method, requests in bursts:
            with system.root() as root:
                root.do("KV/Put", pb.PutRequest(b"k", bytes(MB)))
            assert 0 < system.send_at_once(method, requests) < len(requests)
            # Each member may have had one write in flight that the others did not see.
            assert system.stored_bytes() < QUOTA_BYTES + len(system.servers) * MB
            system.delete_all_keys()
            system.check_members()
            system.disarm_alarms()
