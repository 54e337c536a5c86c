import pytest

from tests.e2e.standby.bystander import Bystander
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.standby import ETCD_FLAGS, SOURCE_FLAGS
from vard_http._standby import follower, governor, local, preconditions, reconciler, verification


@pytest.fixture(autouse=True)
def small_and_quick(monkeypatch):
    """In embedded standbys, a revision of five changes then needs several entries."""
    monkeypatch.setattr(local, "ENTRY_BYTES", 2048)
    monkeypatch.setattr(reconciler, "POLL_SECONDS", 0.2)
    monkeypatch.setattr(verification, "MIN_INTERVAL_SECONDS", 0.2)
    monkeypatch.setattr(verification, "HASHED_BYTES_PER_SECOND", 1 << 30)
    monkeypatch.setattr(verification, "COMPARISON_INTERVAL_SECONDS", 0)
    monkeypatch.setattr(follower, "MAX_LOGIN_RETRY_SECONDS", 0.5)
    monkeypatch.setattr(governor, "STALL_SECONDS", 4.0)  # A busy machine stalls etcd too.
    monkeypatch.setattr(
        "vard_http._vardctl.commands.cluster.standby_takeover._LATE_STOP_SECONDS", 0.5
    )


@pytest.fixture(autouse=True)
def bystanders(monkeypatch):
    """Gives each etcd a client, and fails the test if one has suffered. Yields them by server."""
    clients = {}
    transition = local.LocalCopy.transition

    def announce_outage():
        for client in list(clients.values()):
            client.expect_outage()

    def announced(method):
        def run(server, *arguments):
            if server.kind == "etcd" and server not in clients:
                clients[server] = Bystander(server.port)
            if method.__name__ == "close" and server in clients:
                clients[server].close()
            announce_outage()
            result = method(server, *arguments)
            announce_outage()
            return result

        return run

    async def announce_fence(copy, **change):
        if change["to"] == "fencing":
            for client in list(clients.values()):
                client.expect_fence()
        await transition(copy, **change)

    for name in ("spawn", "kill", "pause", "close"):
        monkeypatch.setattr(Server, name, announced(getattr(Server, name)))
    monkeypatch.setattr(local.LocalCopy, "transition", announce_fence)
    yield clients
    for client in clients.values():
        client.close()
        client.join()
    assert [failure for client in clients.values() for failure in client.failures] == []


@pytest.fixture
def etcd():
    with start_server("etcd", ETCD_FLAGS) as server:
        yield server


@pytest.fixture
def etcd_with_v2():
    with start_server("etcd", SOURCE_FLAGS) as server:
        yield server


@pytest.fixture
def as_etcd_3_6(monkeypatch):
    """Lets embedded standbys fence an older etcd that has authentication, as they would 3.6."""

    async def opens_under_fence(*_):
        return False

    monkeypatch.setattr(preconditions, "opens_under_fence", opens_under_fence)
