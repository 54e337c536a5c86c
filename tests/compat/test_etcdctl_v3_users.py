"""etcdctl's commands about users, roles and auth on vard_http and on etcd, one member and three."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack

import pytest

from tests.compat.etcdctl import Command
from tests.compat.etcdctl_commands import ctl
from tests.compat.etcdctl_v3 import EtcdctlV3
from tests.harness.cluster import running_cluster

pytestmark = pytest.mark.etcd

COMMANDS: Sequence[Command] = [
    ctl("auth enable"),
    ctl("auth disable"),
    ctl("user add root:rp"),
    ctl("user add root:rp"),
    ctl("auth enable"),
    ctl("user add u --new-user-password up"),
    ctl("user add n --no-password"),
    ctl("user add typed --interactive=false", "tp\n"),
    ctl("user add none --interactive=false", "\n"),
    ctl("user add :x"),
    ctl("user add"),
    ctl("user grant-role root root"),
    ctl("user grant-role root root"),
    ctl("role add r"),
    ctl("role add r"),
    ctl("role add s -w json"),
    ctl("role add"),
    ctl("role grant-permission r readwrite a"),
    ctl("role grant-permission r read a"),
    ctl("role grant-permission r readwrite a"),
    ctl("role grant-permission r read b d"),
    ctl("role grant-permission r read d b"),
    ctl("role grant-permission r write --prefix p/"),
    ctl("role grant-permission r read --from-key x"),
    ctl("role grant-permission r read --from-key --prefix x"),
    ctl("role grant-permission s read --prefix ''"),
    ctl("role grant-permission s write ''"),
    ctl("role grant-permission none read a"),
    ctl("role grant-permission r wrong a"),
    ctl("role grant-permission r read"),
    ctl("role get r"),
    ctl("role get s -w json"),
    ctl("role get r -w fields"),
    ctl("role get r -w table"),
    ctl("role get none"),
    ctl("role list"),
    ctl("role list -w json"),
    ctl("user grant-role u r"),
    ctl("user grant-role u none"),
    ctl("user grant-role none r"),
    ctl("user grant-role typed s"),
    ctl("user get u"),
    ctl("user get u --detail"),
    ctl("user get root --detail"),
    ctl("user get u -w fields"),
    ctl("user get none"),
    ctl("user list"),
    ctl("user list -w json"),
    ctl("user list -w table"),
    ctl("auth enable"),
    ctl("auth enable"),
    ctl("auth enable --user root:rp"),
    ctl("put a 1"),
    ctl("put a 1 --user u:wrong"),
    ctl("put a 1 --user none:x"),
    ctl("put a 1 --user u:up"),
    ctl("put b 1 --user u:up"),
    ctl("put p/1 1 --user u --password up"),
    ctl("get a --user u:up"),
    ctl("get a z --user u:up"),
    ctl("get b --user n:x"),
    ctl("get --prefix '' --user typed:tp"),
    ctl("watch b z --user u:up"),
    ctl("endpoint health --user u:up", any_order=True),
    ctl("user list --user u:up"),
    ctl("user get u --user u:up"),
    ctl("user get root --user u:up"),
    ctl("role get r --user u:up"),
    ctl("role get s --user u:up"),
    ctl("role revoke-permission r a --user root:rp"),
    ctl("role revoke-permission r a --user root:rp"),
    ctl("role revoke-permission r b d --user root:rp"),
    ctl("role revoke-permission r --prefix p/ --user root:rp"),
    ctl("role revoke-permission r --from-key x --user root:rp"),
    ctl("role revoke-permission none x --user root:rp"),
    ctl("put a 1 --user u:up"),
    ctl("user passwd u --interactive=false --user root:rp", "new\n"),
    ctl("user passwd none --interactive=false --user root:rp", "new\n"),
    ctl("user revoke-role u r --user root:rp"),
    ctl("user revoke-role u r --user root:rp"),
    ctl("user revoke-role root root --user root:rp"),
    ctl("get p/1 --user u:new"),
    ctl("user delete n --user root:rp"),
    ctl("user delete n --user root:rp"),
    ctl("user delete root --user root:rp"),
    ctl("role delete r --user root:rp"),
    ctl("role delete r --user root:rp"),
    ctl("role delete root --user root:rp"),
    ctl("auth disable --user u:new"),
    ctl("auth disable --user root:rp"),
    ctl("get a"),
    ctl("user delete root"),
]


@pytest.mark.parametrize("members", [1, 3])
def test_what_is_said_of_users_is_what_etcd_says(members: int) -> None:
    calm = ["--heartbeat-interval=300", "--election-timeout=3000"]  # on a busy machine, too
    with ExitStack() as stack:
        vard, etcd = (
            EtcdctlV3(stack.enter_context(running_cluster(kind, members, calm)).servers)
            for kind in ("vard", "etcd")
        )
        for command in COMMANDS:
            assert vard.run(command) == etcd.run(command), str(command)
