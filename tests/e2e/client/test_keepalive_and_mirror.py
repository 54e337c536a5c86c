"""`keep` and `mirror` of the v2 clients, on etcd and on vard_http, and a mirror's refusals."""

import pytest

from tests.e2e.client.clusters import Balancer
from tests.harness.clients.reports import enable_v2_auth, enable_v3_auth, v2_client, v3_client
from tests.harness.in_process.client_steps import error, make_response, play
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until
from vard_http.client import AsyncClient, Client, KeyNotFound, Result, Unauthorized, v3
from vard_http.client.key_api import KeyApi
from vard_http.client.recipes import mirror
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.v3 import accounts
from vard_http.embed import Server

pytestmark = pytest.mark.ci


def test_keep_restores_a_deleted_key_and_removes_it_at_the_end(client: Client) -> None:
    with client.keep("/s/1", "here", ttl=2) as keepalive:
        found = client.get("/s/1").node
        assert (found.value, found.ttl is None) == ("here", False)
        keepalive.set("there")
        deleted = client.delete("/s/1")
        assert deleted.prev_node is not None
        assert deleted.prev_node.value == "there"
        with client.watch("/s/1", after_index=deleted.etcd_index) as events:
            again = next(events)
        assert isinstance(again, Result)
        assert again.node.value == "there"
    with pytest.raises(KeyNotFound):
        client.get("/s/1")


def test_keep_writes_conditionally(client: Client) -> None:
    with client.watch("/s/1") as events, client.keep("/s/1", "here", ttl=600) as keepalive:
        keepalive.set("there")
        assert [next(events).action for _ in range(2)] == ["create", "compareAndSwap"]


def test_a_mirror_follows_files_and_directories(client: Client) -> None:
    client.set("/config/db/host", "a")
    client.set("/configuration", "")
    with client.mirror("config/") as config:

        def after(change: Result) -> dict[str, str]:
            while config.revision < change.etcd_index:
                config.wait()
            return dict(config)

        first = config.items()
        client.set("/config/_hidden", "x")
        assert after(client.set("/config/empty", "")) == {"db/host": "a", "empty": ""}
        assert after(client.delete("/config/db", recursive=True)) == {"empty": ""}
        assert after(client.make_directory("/config/empty")) == {}
        assert after(client.set("/config/size", "1")) == {"size": "1"}
        assert after(client.delete("/config/size", prev_value="1")) == {}
        assert after(client.delete("/config", recursive=True)) == {}
        assert after(client.set("/config", "a file")) == {}
        assert dict(first) == {"db/host": "a"}


def test_a_mirror_follows_a_directory_whose_name_is_not_utf8(server):
    directory = "/caf\udce9"
    with Client(server.endpoint.client_url) as client, client.mirror(directory) as config:
        client.set(f"{directory}/colour", "blue")
        config.wait()
        assert dict(config) == {"colour": "blue"}
        client.delete(directory, recursive=True)


async def test_a_mirror_reloads_if_its_connection_was_closed_between_two_requests():
    """The event loop is blocked meanwhile, as in a paused program, so that no request fails."""
    with start_server("vard") as old, start_server("vard") as new:
        for server, names in ((old, ["old"]), (new, ["first", "second", "third"])):
            with Client(server.endpoint.client_url) as writer:
                for name in names:
                    writer.set(f"/config/{name}", "")
        with Balancer([old.port]) as balancer:
            async with AsyncClient(balancer.url) as client, client.mirror("/config") as config:
                balancer.use([new.port])
                balancer.reset_connections()
                await config.wait()
                assert set(config) == {"first", "second", "third"}


def test_lost_events_make_a_mirror_reload() -> None:
    key_api = KeyApi(Endpoints("http://a:1"))
    now = make_response(200, {"action": "get", "node": {"key": "/config", "dir": True}}, 5000)
    changed, _ = play(key_api.change(key_api.watch("/config/", 7)), error(401), now)
    assert changed is None


def test_a_mirror_that_was_refused_follows_again_in_v3(monkeypatch):
    monkeypatch.setattr(mirror, "_RETRY_AFTER_ERROR_SECONDS", 0.05)
    with Server(bcrypt_cost=4) as server, v3_client(server) as client:
        client.put("/config/colour", "blue")
        with client.mirror("/config") as config, v3_client(server, "root") as root:
            enable_v3_auth(server)
            server.restart()
            root.put("/config/colour", "green")
            # The open watch ends with the first error, and each new one fails with the second.
            with pytest.raises(v3.Refused, match=r"permission denied|user name is empty"):
                wait_forever(config)
            assert config["colour"] == "blue"
            root.call(accounts.disable_auth())
            wait_until(lambda: config["colour"] == "green", "the mirror follows again")
            config.wait()


def test_a_mirror_that_was_refused_follows_again_in_v2(monkeypatch):
    monkeypatch.setattr(mirror, "_RETRY_AFTER_ERROR_SECONDS", 0.05)
    with Server(bcrypt_cost=4) as server, v2_client(server) as client:
        client.set("/config/colour", "blue")
        with client.mirror("/config") as config, v2_client(server, "root") as root:
            enable_v2_auth(server)
            root.revoke_permissions("guest", read=["/*"])
            server.restart()
            root.set("/config/colour", "green")
            with pytest.raises(Unauthorized):
                wait_forever(config)
            assert config["colour"] == "blue"
            root.disable_auth()
            wait_until(lambda: config["colour"] == "green", "the mirror follows again")
            config.wait()


def wait_forever(config):
    while True:
        config.wait()
