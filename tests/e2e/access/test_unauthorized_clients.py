"""Checks that no route or RPC lets an unauthorized client see a secret, or change anything."""

import asyncio
import json
import sys
from contextlib import asynccontextmanager

import pytest

from tests.e2e.access import probes
from tests.e2e.access.probes import ADDRESS, KEY, LEASE, PASSWORD, USER, VALUE, VICTIM, Login
from tests.harness.clients.reports import b64, send
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import Endpoint
from vard_http._listener.fairness.shares import Budget
from vard_http.embed import Server

pytestmark = pytest.mark.ci

AUTH_STATES = [("v2",), ("v3",), ("v2", "v3")]


def as_root(server, command):
    arguments = ["--endpoints", server.endpoint, "-u", f"root:{PASSWORD}", *command.split()]
    result = run_with_environment(arguments, {})
    assert result.status == 0, result


def log_in(server, user, password):
    body = json.dumps({"name": user, "password": password})
    token = json.loads(send(server, "POST", "/v3/auth/authenticate", body)[1]).get("token", "")
    return Login("Basic " + b64(f"{user}:{password}"), token)


def plant(server, apis):
    """Puts secrets into both APIs, and enables the authentication of `apis`."""
    send(server, "POST", "/v3/lease/grant", json.dumps({"ID": LEASE, "TTL": 3600}))
    leased = {"key": b64(KEY), "value": b64(VALUE), "lease": LEASE}
    send(server, "POST", "/v3/kv/put", json.dumps(leased))
    for api in ("--v2", "--v3"):
        as_root(server, f"{api} put {KEY}.old {VALUE}")
        as_root(server, f"{api} rm {KEY}.old")
        for user in ("root", USER, VICTIM):
            as_root(server, f"{api} user add {user}:{PASSWORD}")
        for user, path in (("limited", "/own/*"), ("removed", "/*")):
            as_root(server, f"{api} user add {user}:pw")
            as_root(server, f"{api} role add {user}")
            as_root(server, f"{api} role grant {user} --path {path} --rw")
            as_root(server, f"{api} user grant {user} --roles {user}")
    as_root(server, f"--v2 put {KEY} {VALUE}")
    for api in apis:
        as_root(server, f"--{api} auth enable")


@asynccontextmanager
async def planted(apis):
    metrics_url = Endpoint("metrics").client_url
    async with Server(shared_loop=True, bcrypt_cost=4, listen_metrics_urls=metrics_url) as server:
        await asyncio.to_thread(plant, server, apis)
        server.member.memory.shares.record(Budget.V2_WATCHES, ADDRESS, lambda: True)
        yield server


def state_of(server):
    replica = server.member.replica
    store = replica.mvcc
    return (
        (replica.store.index, store.revisions.revision, store.revisions.compacted),
        (store.auth.enabled, store.auth.revision, store.leases.get(LEASE) is None),
        (list(store.alarms.raised), dict(replica.cluster.members), replica.key_history.purges),
    )


def responses(server, login, body):
    yield from probes.over_http(server.endpoint, login, body)
    if not login.more:  # No page can speak gRPC.
        yield from probes.over_grpc(server.port, login, body)
    if login == Login():
        yield from probes.over_http(server.config.listen_metrics_urls[0], login, body)
        yield from probes.over_peer_port(server.config.listen_peer_urls[0], body)


def unauthorized_clients_of(server, apis):
    root = log_in(server, "root", PASSWORD)
    clients = {"page": root._replace(more=(("Origin", "http://other.example"),))}
    if apis:
        clients["anonymous"] = Login()
        clients["limited"] = log_in(server, "limited", "pw")
        clients["removed"] = log_in(server, "removed", "pw")
        guess = "Basic " + b64("root:guess")
        clients["guessing"] = Login(guess, guess)
        for api in ("--v2", "--v3"):
            as_root(server, f"{api} user remove removed")
    return clients


def leaks_in(named_responses):
    found = ((name, probes.secrets_in(response)) for name, response in named_responses)
    return {name: secrets for name, secrets in found if secrets}


@pytest.fixture
def levels(monkeypatch):
    """Collects the log levels that clients set, and plants a secret in the command line."""
    monkeypatch.setattr(sys, "argv", ["vard-http", f"--history-exclude={KEY}"])
    set_levels = []
    monkeypatch.setattr("vard_http._api.http.diagnostics.set_level", set_levels.append)
    return set_levels


@pytest.mark.parametrize("apis", [(), *AUTH_STATES], ids="+".join)
async def test_unauthorized_clients_see_no_secret_and_change_nothing(apis, levels):
    async with planted(apis) as server:
        clients = await asyncio.to_thread(unauthorized_clients_of, server, apis)
        body = probes.document(server.member.replica.me, server.member.replica.cluster_id)
        before = state_of(server)
        for name, login in clients.items():
            assert await asyncio.to_thread(leaks_in, responses(server, login, body)) == {}, name
            assert (state_of(server), levels) == (before, []), name


@pytest.mark.parametrize("apis", AUTH_STATES, ids="+".join)
async def test_the_same_requests_show_root_the_secrets(apis, levels, monkeypatch):
    """This proves that the requests are valid, and that the secrets would be recognized."""
    reads = {
        "GET /v2/keys/vault?recursive=true&wait=true&waitIndex=1",
        *("GET /metrics", "GET /debug/vars", "GET /vard/backup", "GET /v2/auth/users"),
        *("POST /vard/history", "POST /v3/kv/range", "POST /ui/v3/watch"),
    }
    send_any = probes._send

    def send_reads(url, method, target, *rest):
        return send_any(url, method, target, *rest) if f"{method} {target}" in reads else b""

    monkeypatch.setattr(probes, "_send", send_reads)
    async with planted(apis) as server:
        root = await asyncio.to_thread(log_in, server, "root", PASSWORD)
        sent = probes.over_http(server.endpoint, root, probes.document(1, 1))
        assert set(await asyncio.to_thread(leaks_in, sent)) == reads
