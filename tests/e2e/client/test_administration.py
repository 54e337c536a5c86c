"""The calls for members, health, statistics and auth, on etcd and vard_http."""

import pytest

from tests.e2e.client.clients import ClientKind, open_client
from tests.harness.servers.processes import Server
from vard_http.client import ApiError, Client, Role, Unauthorized, User

pytestmark = pytest.mark.ci


def test_members_health_and_versions(client: Client, server: Server) -> None:
    (member,) = client.members()
    assert member == client.leader()
    assert (member.name, member.id) == ("default", server.endpoint.member_id)
    assert member.client_urls == client.sync() == (server.endpoint.client_url,)
    assert client.health().healthy
    version = client.version(server.endpoint.client_url)
    assert (version.server, version.cluster) == ("3.4.23", "3.4.0")


def test_statistics(client: Client, server: Server) -> None:
    before = client.store_stats()["setsSuccess"]
    client.set("a", "1")
    assert client.store_stats()["setsSuccess"] == before + 1
    assert client.self_stats()["id"] == server.endpoint.member_id
    assert client.leader_stats()["followers"] == {}


@pytest.mark.parametrize("urls", [[], "http://127.0.0.1:1"])
def test_peer_urls_are_a_list(client: Client, urls: list[str]) -> None:
    with pytest.raises(ValueError, match="list"):
        client.add_member(urls)


def test_invalid_membership_changes_are_rejected(client: Client) -> None:
    with pytest.raises(ApiError, match="No such member: abc") as missing:
        client.remove_member("abc")
    assert missing.value.status == 404
    with pytest.raises(ApiError, match="scheme") as invalid:
        client.add_member(["foo"])
    assert invalid.value.status == 400
    with pytest.raises(ApiError, match="No such member"):
        client.update_member("1", ["http://127.0.0.1:1"])


def test_roles(client: Client) -> None:
    assert client.add_role("r", read=["/a/*"]) == Role("r", read=("/a/*",))
    assert client.grant_permissions("r", write=["/b"]) == Role("r", ("/a/*",), ("/b",))
    assert client.revoke_permissions("r", read=["/a/*"]) == client.role("r")
    assert {role.name for role in client.roles()} >= {"r", "root"}
    client.remove_role("r")
    with pytest.raises(ApiError, match="Role r does not exist"):
        client.role("r")


def test_users(client: Client) -> None:
    client.add_role("r")
    assert client.add_user("u", "p") == User("u")
    assert client.grant_roles("u", ["r"]) == User("u", ("r",)) == client.user("u")
    assert client.revoke_roles("u", ["r"]) == User("u")
    assert client.change_password("u", "q") == User("u")
    with pytest.raises(ApiError, match="User u already exists"):
        client.add_user("u", "p", roles=["r"])
    assert User("u") in client.users()
    client.remove_user("u")
    client.remove_role("r")
    assert User("u") not in client.users()


def test_passwords_and_permissions_are_enforced(
    client: Client, client_kind: ClientKind, server: Server
) -> None:
    url = server.endpoint.client_url
    client.add_user("root", "secret")
    client.add_role("r", read=["/*"], write=["/mine/*"])
    client.add_user("u", "p:w", roles=["r"])
    client.enable_auth()
    assert client.auth_enabled()
    with pytest.raises(ApiError, match="Insufficient credentials"):
        client.disable_auth()
    with open_client(client_kind, url, username="u", password="p:w") as user:
        user.set("mine/a", "1")
        with pytest.raises(Unauthorized):
            user.set("other", "1")
    with open_client(client_kind, url, username="u", password="wrong") as unauthenticated:
        with pytest.raises(Unauthorized):
            next(unauthenticated.watch("mine/a"))
        with pytest.raises(Unauthorized):
            unauthenticated.lock("mine/l", ttl=5).acquire()
    with open_client(client_kind, url, username="root", password="secret") as root:
        root.remove_user("u")
        root.remove_role("r")
        root.disable_auth()
        root.remove_user("root")
        root.remove_role("guest")
