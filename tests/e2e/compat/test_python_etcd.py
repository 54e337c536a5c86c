"""Tests that run the public API of python-etcd 0.4.5 against vard_http and against etcd.

Most of them are inherited from python_etcd_scenarios.py.
"""

from collections.abc import Iterator
from typing import Any

import etcd
import etcd.auth
import pytest

from tests.e2e.compat.python_etcd_scenarios import PythonEtcdScenarios
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module", params=["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    with start_server(request.param) as server:
        yield server


class TestPythonEtcd(PythonEtcdScenarios):
    """Adds the tests that are not run through a gateway.

    A gateway lists gateways as the members, and its users are managed through v3. Clearing the
    history takes a thousand writes.
    """

    def test_watch_from_a_cleared_index_fails(self, client: Any) -> None:
        first = client.write("/w", "0").modifiedIndex
        for number in range(1001):
            client.write("/w", number)
        with pytest.raises(etcd.EtcdEventIndexCleared):
            client.watch("/w", index=first, timeout=TIMEOUT_SECONDS)

    def test_machines_leader_members_and_statistics(self, client: Any, server: Server) -> None:
        assert client.machines == [server.endpoint.client_url]
        assert client.leader["name"] == "default"
        assert [member["name"] for member in client.members.values()] == ["default"]
        assert client.stats["name"] == "default"
        assert client.leader_stats["followers"] == {}
        assert client.store_stats["setsSuccess"] > 0
        assert client.version == "3.4.23"
        assert client.cluster_version == "3.4.0"

    def test_users_roles_and_keys_under_auth(self, server: Server) -> None:
        """The test revokes the permissions of `guest`, so that credentials matter."""
        anonymous = etcd.Client(host="127.0.0.1", port=server.port)
        user = etcd.auth.EtcdUser(anonymous, "root")
        user.password = "pw"
        user.write()
        auth = etcd.auth.Auth(anonymous)
        assert not auth.active
        auth.active = True
        root = etcd.Client(host="127.0.0.1", port=server.port, username="root", password="pw")
        try:
            assert etcd.auth.Auth(root).active
            role = etcd.auth.EtcdRole(root, "readers")
            role.grant("/r/*", "R")
            role.write()
            bob = etcd.auth.EtcdUser(root, "bob")
            bob.password = "secret"
            bob.roles = ["readers"]
            bob.write()
            guest = etcd.auth.EtcdRole(root, "guest")
            guest.read()
            guest.revoke("*", "RW")
            guest.revoke("/*", "RW")
            guest.write()
            root.write("/r/x", "1")
            reader = etcd.Client(
                host="127.0.0.1", port=server.port, username="bob", password="secret"
            )
            assert reader.read("/r/x").value == "1"
            for unauthorized in (anonymous, reader):
                with pytest.raises(etcd.EtcdInsufficientPermissions):
                    unauthorized.write("/r/x", "2")
            # The library expects role names, but etcd returns whole role objects.
            with pytest.raises(TypeError):
                etcd.auth.EtcdUser(root, "bob").read()
            again = etcd.auth.EtcdRole(root, "readers")
            again.read()
            assert again.acls == {"/r/*": "R"}
            assert {entry["role"] for entry in again.names} == {"guest", "readers", "root"}
            again.acls = {"/r/*": "RW"}
            again.write()
            assert reader.write("/r/x", "2").value == "2"
            with pytest.raises(etcd.EtcdInsufficientPermissions):
                etcd.auth.EtcdRole(reader, "readers").read()
            with pytest.raises(etcd.EtcdKeyNotFound):
                etcd.auth.EtcdUser(root, "none").read()
            for entry in (bob, role):
                entry.delete()
        finally:
            etcd.auth.Auth(root).active = False
        assert anonymous.write("/r/x", "3").value == "3"
