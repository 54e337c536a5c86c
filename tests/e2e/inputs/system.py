"""Three real members, and the steps that everything which they have accepted must survive."""

import contextlib
import subprocess
import sys

from tests.e2e.inputs.client import PASSWORD, Client, check_status
from tests.e2e.inputs.http_requests import HttpRequest
from tests.e2e.inputs.values import SET_TITLE, text
from tests.harness.clients.v2 import wait_converged
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Server
from tests.harness.waiting import wait_until
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode

SNAPSHOT_COUNT = 30

FLAGS = (
    f"--snapshot-count={SNAPSHOT_COUNT}",
    "--bcrypt-cost=4",
    "--strict-reconfig-check=false",
    "--max-learners=3",
    "--warning-apply-duration=1ms",  # Most requests then appear in the log and in the reports.
    "--election-timeout=3000",
)

EVERYTHING = {"key": b"\0", "range_end": b"\0"}


class System:
    """Starts with a user root in both APIs, and with auth off."""

    def __init__(self, *flags):
        self.flags = (*FLAGS, *flags)
        self._closed_port = lease_port()
        self.cluster = Cluster("vard", 3, self.flags)
        self.servers = self.cluster.servers
        self.closed_port = self._closed_port.port
        for server in self.servers:
            server.module = "tests.e2e.inputs.member"
        self.cluster.start()
        with self.root() as root:
            root.do("Auth/UserAdd", admin.AuthUserAddRequest("root", PASSWORD))
            root.do("Auth/UserGrantRole", admin.AuthUserGrantRoleRequest("root", "root"))
            body = f'{{"user": "root", "password": "{PASSWORD}"}}'.encode()
            # With --v2-data this fails, because v2 has the users of v3.
            root.http(HttpRequest("PUT", "/v2/auth/users/root", {}, body))

    def close(self):
        self.cluster.close()
        self._closed_port.release()

    def root(self):
        return Client(self.cluster.leader())

    # Steps that keep the cluster usable.

    def add_user(self, name):
        """Lets a user of this name, if it is accepted, do everything with keys. Enables auth."""
        name = text(name)
        permission = admin.Permission(admin.PermissionType.READWRITE, **EVERYTHING)
        steps = {
            "UserDelete": admin.AuthUserDeleteRequest(name),
            "UserAdd": admin.AuthUserAddRequest(name, PASSWORD),
            "RoleAdd": admin.AuthRoleAddRequest(name),
            "RoleGrantPermission": admin.AuthRoleGrantPermissionRequest(name, permission),
            "UserGrantRole": admin.AuthUserGrantRoleRequest(name, name),
            "AuthEnable": admin.AuthEnableRequest(),
        }
        for method, request in steps.items():
            with self.root() as root:
                root.attempt(f"/etcdserverpb.Auth/{method}", request)

    def spare_members(self):
        """Returns the members that were added but do not run."""
        with self.root() as root:
            listed = root.call(
                "Cluster/MemberList", pb.MemberListRequest(True), pb.MemberListResponse
            )
        return [member for member in listed.members if not member.name]

    def remove_spare_voters(self):
        """Restores the quorum of two, which they would raise."""
        for member in self.spare_members():
            if not member.isLearner:
                with self.root() as root:
                    root.do("Cluster/MemberRemove", admin.MemberRemoveRequest(member.ID))

    def disarm_alarms(self):
        with self.root() as root:
            for alarm in root.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms:
                request = pb.AlarmRequest(pb.AlarmAction.DEACTIVATE, alarm.memberID, alarm.alarm)
                root.do("Maintenance/Alarm", request)

    def delete_all_keys(self):
        with self.root() as root:
            deleted = root.call("KV/DeleteRange", pb.DeleteRangeRequest(**EVERYTHING), pb.Headed)
            compaction = pb.CompactionRequest(deleted.header.revision, physical=True)
            root.attempt("/etcdserverpb.KV/Compact", compaction)

    # Steps that move the data.

    def send_at_once(self, method, requests):
        """Sends the requests through all members concurrently, and returns how many succeed."""
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(Client(server)) for server in self.servers]
            calls = [
                clients[number % len(clients)].start(method, request)
                for number, request in enumerate(requests)
            ]
            errors = [error for call in calls if (error := call.exception()) is not None]
        for error in errors:
            check_status(error, method)
        return len(calls) - len(errors)

    def flush_rows(self):
        """Writes enough for the buffered rows to reach the disk. Returns the revision."""
        self.disarm_alarms()
        with self.root() as root:
            for _ in range(3):
                put = root.call("KV/Put", pb.PutRequest(b"filler", bytes(600_000)), pb.Headed)
        return put.header.revision

    def restart(self):
        for server in self.servers:
            server.kill()
        self.cluster.start()

    def send_snapshot(self):
        """Lets a follower fall behind and catch up. Returns whether that took a snapshot.

        It does not if the leader still keeps its log for an earlier transfer.
        """
        leader = self.cluster.leader()
        follower = self.cluster.followers()[0]
        follower.kill()
        self.flush_rows()
        taken = leader.log().count("snapshot taken")
        installed = follower.log().count("snapshot installed")

        with self.root() as root:

            def has_compacted():
                # The first snapshot may be too early, and the log is compacted after the second.
                for _ in range(SNAPSHOT_COUNT):
                    root.do("KV/Put", pb.PutRequest(b"filler"))
                return leader.log().count("snapshot taken") >= taken + 3

            wait_until(has_compacted, "the leader has compacted its log")
        follower.start()
        wait_converged(self.servers)
        return follower.log().count("snapshot installed") > installed

    def back_up_and_restore(self, *, as_etcd):
        """Compares the cluster with one restored from a backup, or from etcd's kind of snapshot."""
        revision = self.flush_rows()
        with self.root() as root, Server("vard", extra_flags=self.flags) as copy:
            path = copy.directory / "backup"
            path.write_bytes(_etcd_snapshot(root) if as_etcd else _backup(root))
            command = [sys.executable, "-m", "vard_http", "restore", "--bump-revision=0", path]
            command += ["--data-dir", copy.directory / "data"]
            command += ["--initial-cluster", f"default={copy.endpoint.peer_url}"]
            restored = subprocess.run(command, capture_output=True, check=False)
            assert restored.returncode == 0, restored.stderr[-3000:]
            copy.start()
            with Client(copy) as copy_root:
                is_equal = _content(copy_root, revision) == _content(root, revision)
            assert is_equal, "the restored data differs"
            _check_log(copy)

    # Invariants.

    def check_logs(self):
        for server in self.servers:
            _check_log(server)

    def check_members(self):
        self.check_logs()
        wait_converged(self.servers)

    def stored_bytes(self):
        with self.root() as root:
            root.do("KV/Range", pb.RangeRequest(b"a", count_only=True))
            status = root.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)
        return status.dbSizeInUse


def _check_log(server):
    log = server.log()
    start = log.find("Traceback")
    assert start < 0, log[max(0, start - 300) : start + 6000]
    start = log.find(text(SET_TITLE))
    assert start < 0, ascii(log[max(0, start - 300) : start + 100])
    assert server.alive, log[-3000:]


def _backup(root):
    response = root.http(HttpRequest("GET", "/vard/backup", {}))
    assert response.status == 200, response
    return response.body


def _etcd_snapshot(root):
    call = root.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")
    parts = call(b"", metadata=root.metadata)
    return b"".join(decode(admin.SnapshotResponse, part).blob for part in parts)


def _content(root, revision):
    """Returns the keys, their hash, and the users and roles. Leases may expire at any time."""
    keys = pb.RangeRequest(**EVERYTHING, revision=revision)
    content = [
        root.call("KV/Range", keys, pb.RangeResponse).kvs,
        root.call("Maintenance/HashKV", admin.HashKVRequest(revision), admin.HashKVResponse).hash,
    ]
    users = root.call("Auth/UserList", admin.AuthUserListRequest(), admin.AuthUserListResponse)
    for name in users.users:
        user = root.call("Auth/UserGet", admin.AuthUserGetRequest(name), admin.AuthUserGetResponse)
        content.append((name, user.roles))
    roles = root.call("Auth/RoleList", admin.AuthRoleListRequest(), admin.AuthRoleListResponse)
    for name in roles.roles:
        role = root.call("Auth/RoleGet", admin.AuthRoleGetRequest(name), admin.AuthRoleGetResponse)
        content.append((name, role.perm))
    return content
