"""The lease methods, and that locks and watches outlive their auth tokens."""

import pytest

from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client.v3 import Client, Refused, accounts

pytestmark = pytest.mark.ci


def test_a_lease_is_renewed_and_inspected_until_it_is_revoked(client):
    lease = client.grant(600)
    client.put("b", "", lease=lease)
    client.put("a", "", lease=lease)
    assert client.keep_alive(lease) == 600
    assert lease in client.leases()
    status = client.time_to_live(lease, keys=True)
    assert (status.id, status.granted_ttl, status.keys) == (lease, 600, (b"a", b"b"))
    assert 0 < status.ttl <= 600
    client.revoke(lease)
    assert client.time_to_live(lease) is None
    with pytest.raises(Refused, match="lease not found"):
        client.keep_alive(lease)


def test_a_lock_name_with_a_trailing_slash_has_the_keys_of_etcdctl(client):
    with client.lock("job/", ttl=60) as lock:
        assert lock.key.startswith("job//")
        assert not client.lock("job", ttl=60).acquire(timeout=0)


def test_a_user_who_may_only_write_can_keep_a_key():
    with start_server("vard") as server:
        url = server.endpoint.client_url
        with (
            Client(url, username="root", password="pw", timeout=TIMEOUT_SECONDS) as root,
            Client(url, username="ann", password="pw", timeout=TIMEOUT_SECONDS) as ann,
        ):
            for name in ("root", "ann"):
                root.call(accounts.add_user(name, "pw"))
                root.call(accounts.add_role(name))
                root.call(accounts.grant_role(name, name))
            permission = accounts.Permission(b"k", b"", read=False, write=True)
            root.call(accounts.grant_permission("ann", permission))
            root.call(accounts.enable_auth())
            with ann.keep("k", "starting", ttl=600) as keep:
                keep.set("up")
                assert root.get("k").text == "up"
            assert root.get("k") is None


def test_a_lease_a_lock_and_a_watch_survive_a_restart_that_ends_the_token():
    with start_server("vard") as server:
        url = server.endpoint.client_url
        with Client(url, username="root", password="pw", timeout=TIMEOUT_SECONDS) as client:
            client.call(accounts.add_user("root", "pw"))
            client.call(accounts.grant_role("root", "root"))
            client.call(accounts.enable_auth())
            with client.lock("job", ttl=600) as lock, client.watch("k") as events:
                lease = client.get(lock.key).lease
                server.restart()
                client.api.token = "expired.1"
                assert client.keep_alive(lease) == 600
                client.put("k", "v")
                assert next(events).kv.value == b"v"
                assert lock.held
