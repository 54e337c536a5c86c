"""What clients see of a standby, and what they keep across a takeover."""

import json
import time

import pytest

from tests.harness.clients.reports import send
from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import (
    ETCD_FLAGS,
    await_equal,
    await_status,
    client,
    enable_auth,
    jwt_setting,
    kill_command,
    succeeds,
    url_of,
)
from tests.harness.waiting import wait_until
from vard_http.embed import Server

pytestmark = pytest.mark.etcd

TAKEOVER = ("standby", "takeover", "--yes", "--stop-source")


def test_only_the_promotion_makes_it_ready_and_v2_keys_stay_behind(etcd_with_v2):
    etcd = etcd_with_v2
    succeeds(etcd, "set", "/k", "v")
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        assert send(standby, "GET", "/readyz")[0] == 503
        assert send(standby, "GET", "/readyz?exclude=non_learner")[0] == 200
        watch = json.dumps({"create_request": {"key": to_base64("k")}})
        assert b"not supported for learner" in send(standby, "POST", "/v3/watch", watch)[1]
        succeeds(standby, *TAKEOVER, kill_command(etcd), "--discard-v2")
        assert send(standby, "GET", "/readyz")[0] == 200
        assert send(standby, "GET", "/v2/keys/k")[0] == 404


def test_a_lease_starts_again_with_its_full_ttl(etcd):
    with Server(standby_of=url_of(etcd)) as standby, client(etcd) as old, client(standby) as new:
        lease = old.grant(600)
        old.put("k", "v", lease=lease)
        await_equal(etcd, standby)
        wait_until(lambda: old.time_to_live(lease).ttl < 595, "some of the TTL has passed")
        began = time.monotonic()
        succeeds(standby, *TAKEOVER, kill_command(etcd))
        assert new.time_to_live(lease).ttl + (time.monotonic() - began) >= 598


@pytest.mark.parametrize("has_jwts", [False, True])
@pytest.mark.usefixtures("as_etcd_3_6")
def test_only_a_jwt_of_the_same_key_outlasts_the_takeover(tmp_path, bystanders, has_jwts):
    setting = jwt_setting(tmp_path) if has_jwts else "simple"
    with start_server("etcd", (*ETCD_FLAGS, f"--auth-token={setting}")) as etcd:
        bystanders[etcd].close()  # It has no login.
        bystanders[etcd].join()
        enable_auth(etcd)
        token = post_v3(etcd, "auth/authenticate", name="root", password="secret")["token"]
        settings = {"standby_user": "root:secret", "auth_token": setting, "enable_v2": False}
        with Server(standby_of=url_of(etcd), **settings) as standby:
            await_status(standby, healthy=True)
            succeeds(standby, *TAKEOVER, kill_command(etcd))
            write = json.dumps({"key": to_base64("k")})
            status, _ = send(standby, "POST", "/v3/kv/put", write, headers={"Authorization": token})
    assert status == (200 if has_jwts else 401)
