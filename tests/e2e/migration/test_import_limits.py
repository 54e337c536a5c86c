"""Checks that `vard-http import` respects the limits of both servers."""

import pytest

from tests.harness.clients.v2 import value_of, write
from tests.harness.clients.v3 import add_users
from tests.harness.servers.processes import start_server
from tests.harness.servers.transfers import import_keys, run
from tests.harness.waiting import wait_until
from vard_http._migration.v3_writer import BatchWriter
from vard_http.client import Client as V2Client
from vard_http.client.v3 import Client
from vard_http.client.v3.leases import keep_alive, time_to_live

REQUEST_BYTES = 100_000
KINDS = [pytest.param("etcd", marks=pytest.mark.etcd), "vard"]


@pytest.fixture(scope="module")
def running_source():
    with start_server("vard") as server:
        yield server


@pytest.fixture
def source(running_source):
    """Yields a server without v3 keys, and a client of it."""
    with Client(running_source.endpoint.client_url) as client:
        client.delete("", prefix=True)
        yield running_source, client


def contents(server):
    with Client(server.endpoint.client_url) as client:
        return {kv.key: kv.value for kv in client.range("")}


def test_large_values_are_copied_between_addresses_without_a_scheme(source):
    server, client = source
    for key in "abc":
        client.put(key, key * 900_000)
    with start_server("vard") as target:
        run("import", "--from", f"127.0.0.1:{server.port}", "--to", f"127.0.0.1:{target.port}")
        assert contents(target) == contents(server)


@pytest.mark.parametrize("kind", KINDS)
def test_requests_shrink_to_the_limits_and_a_key_beyond_them_is_named(source, kind):
    server, client = source
    for number in range(30):
        client.put(f"small{number}", "x")
    for number in range(20):
        client.put(f"medium{number}", "x" * 60_000)
    client.put("fits-only-without-a-compare" * 20, "x" * (REQUEST_BYTES - 800))
    client.put("huge", "x" * 1_400_000)
    with start_server(kind, [f"--max-request-bytes={REQUEST_BYTES}", "--max-txn-ops=7"]) as target:
        output = import_keys(server, target, status=1)
        assert f"1 key is too large for {target.endpoint.client_url}: huge;" in output
        client.delete("huge")
        assert contents(target) == contents(server)


@pytest.mark.parametrize("kind", KINDS)
def test_an_exhausted_quota_is_reported_with_its_remedy(source, kind):
    server, client = source
    client.put("key", "x" * 900_000)
    with start_server(kind, ["--quota-backend-bytes=500000"]) as target:
        assert "raise its --quota-backend-bytes" in import_keys(server, target, status=1)


def test_the_role_root_is_copied_between_servers_that_report_it_differently():
    with (
        start_server("vard", ["--bcrypt-cost=4"]) as old,
        start_server("vard", ["--bcrypt-cost=4", "--claim-version=3.7.1"]) as new,
    ):
        add_users(old)
        assert "has all 4 users and roles" in import_keys(old, new)
        assert "has all 4 users and roles" in import_keys(new, old, "--from-user=root:root")


def test_what_is_kept_alive_in_the_source_outlives_a_slow_copy(source, monkeypatch):
    server, client = source
    commit = BatchWriter._commit
    with (
        start_server("vard") as target,
        Client(target.endpoint.client_url) as observer,
        V2Client(server.endpoint.client_url) as v2,
    ):
        lease = client.grant(3)
        client.put("held", "1", lease=lease)
        write(server, "refreshed", "1", ttl=3)

        def slow_commit(writer, batch):
            """Waits until a longer lease, which nobody renews, has expired in the target."""
            control = observer.grant(4)

            def control_has_expired():
                client.call(keep_alive(lease))
                v2.set("/refreshed", "1", ttl=3)
                return observer.call(time_to_live(control)) is None

            wait_until(control_has_expired, "the control lease expires")
            monkeypatch.undo()
            commit(writer, batch)

        monkeypatch.setattr(BatchWriter, "_commit", slow_commit)
        assert "1 was written" in import_keys(server, target).splitlines()[-1]
        assert observer.get("held").lease == lease
        assert value_of(target, "refreshed") == "1"
