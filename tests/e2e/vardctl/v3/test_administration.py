"""Tests of vardctl's commands for v3's users, roles, alarms and compaction."""

import json

import pytest

from vard_http.client import v3
from vard_http.client.v3.messages import rpc_call

pytestmark = pytest.mark.ci


def test_users_and_roles_control_access(vardctl):
    for line in [
        "user add --v3 root:secret",
        "user --v3 add ann:pw",
        "role add --v3 ops",
        "role grant --v3 ops --path 'app/*' --read",
        "role grant --v3 ops --path 'app/*' --write",
        "role grant --v3 ops --path log --rw",
        "role revoke --v3 ops --path log --read",
        "user grant --v3 ann --roles ops",
        "auth enable --v3",
    ]:
        assert vardctl(line).status == 0, line
    root = {"ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": "secret", "VARDCTL_API": "3"}
    try:
        assert vardctl("auth status --v3").out == "Authentication Enabled\n"
        role = vardctl("role get ops", **root).out
        assert role == "Role: ops\nKV Read:\n\tapp/*\nKV Write:\n\tapp/*\n\tlog\n"
        assert vardctl("why log --user ann", **root).out.splitlines() == [
            "v3  read   no   ann may read only app/* (role ops)",
            "v3  write  yes  role ops: log",
        ]
        assert vardctl("--user ann:pw put --v3 log write-only").status == 0
        assert vardctl("--user ann:pw put --v3 app/k v").status == 0
        assert vardctl("--user ann:pw ls --v3 app").out == "app/k\n"
        assert "permission denied" in vardctl("--user ann:pw get --v3 log").err
        assert "--user" in vardctl("get --v3 app/k").err
    finally:
        assert vardctl("auth disable", **root).status == 0
    assert vardctl("user remove --v3 nobody").status == 1


def test_an_alarm_is_listed_and_cleared_by_its_advice(vardctl, server, client):
    old = client.put("k", "1")
    client.put("k", "2")
    member = server.endpoint.member_id
    activate = {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": str(int(member, 16))}
    client.call(rpc_call("maintenance/alarm", activate))
    assert "vardctl alarm list" in vardctl("put --v3 k 3").err
    assert vardctl("alarm list").out == f"NOSPACE raised by member {member}\n"
    assert vardctl("compact").status == 1
    assert client.get("k", revision=old).value == b"1"
    assert vardctl("compact --yes").out == f"compacted revision {old + 1}\n"
    with pytest.raises(v3.Refused, match="compacted"):
        client.get("k", revision=old)
    assert json.loads(vardctl("-o json defragment --cluster").out)["bytes_after"] > 0
    assert vardctl("alarm disarm").out == f"NOSPACE disarmed for member {member}\n"
    assert vardctl("alarm").out == "no alarms\n"
    assert vardctl("put --v3 k 3").status == 0
