"""Runs our tools as the user that a certificate's common name identifies, on etcd too."""

import shlex
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPSConnection

import pytest

from tests.e2e.compat.https import https_server
from tests.harness.clients.v3 import enable_auth
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.gateway import Gateway
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import start_server
from tests.harness.servers.secure import Authority, secure_server
from tests.harness.servers.v2_proxy import Proxy
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.v3.services.catalog import PATHS
from vard_http._cli import main as cli
from vard_http.client import Client, ClientError, Tls, v3
from vard_http.client.transport.grpc_methods import METHODS

pytestmark = pytest.mark.etcd

COMMANDS = (
    *("put --ttl 600 app/a 1", "put app/b 2", "get --prefix app/", "ls app", "tree", "find 2"),
    *("dump app -o app.json", "load app.json --to copy", "rm -r copy", "lock job -- true"),
    *("lease grant 60", "lease list", "alarm list", "alarm disarm", "defrag", "member list"),
    *("user list", "user get u", "role add ops", "role get r", "role remove ops", "auth status"),
    *("status", "cluster-health", "why a --user u", "bench -n 20 --keys 5", "compact --yes"),
    "backup all.backup",
)
OUR_COMMANDS = ("top --once", "slow", "watchers", "du", "history app/a")


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module", params=["vard", "etcd"])
def server(request, authority):
    with https_server(request.param, authority) as running:
        enable_auth(running)
        yield running


def tls_of(authority, name):
    pair = authority.issue(name)
    return Tls(authority.ca_file, pair.cert_file, pair.key_file)


def vardctl(server, tls, line):
    options = f"--api 3 --endpoints {server.https_url} --cacert {tls.ca} --cert {tls.cert}"
    options += f" --key {tls.key} --timeout 0 --total-timeout {TIMEOUT_SECONDS}s"
    return run_with_environment(shlex.split(f"{options} {line}"), {"PATH": "/usr/bin:/bin"})


def test_every_path_of_the_json_gateway_has_its_grpc_method():
    assert {path: method.path[1:] for path, method in METHODS.items()} == PATHS


@pytest.mark.ci
def test_commands_run_as_the_user_of_the_certificate(server, authority, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    root = tls_of(authority, "root")
    lines = (*COMMANDS, *(OUR_COMMANDS if server.kind == "vard" else ()))
    results = {line: vardctl(server, root, line) for line in lines}
    assert {line: result.err for line, result in results.items() if result.status} == {}
    assert "Enabled" in results["auth status"].out

    assert cli.main(["restore", "all.backup", "--data-dir", "restored"]) == 0

    user = tls_of(authority, "u")
    assert vardctl(server, user, "put a mine").status == 0
    assert vardctl(server, user, "get a").out == "mine\n"
    for line in ("get app/b", "put app/b 3", "user list"):
        assert "permission denied" in vardctl(server, user, line).err
    assert vardctl(server, user, "-u root:root get app/b").out == "2\n"
    if server.kind == "vard":
        assert "mine" in vardctl(server, user, "history a").out
        assert "permission denied" in vardctl(server, user, "history app/b").err
        assert "root role" in vardctl(server, user, "backup other.backup").err
        assert "app" not in vardctl(server, user, "du").out


def test_a_watch_and_plain_http_share_a_programs_context_across_a_restart(server, authority):
    context = authority.client(authority.issue("u"))
    with v3.Client(server.https_url, tls=context, timeout=TIMEOUT_SECONDS) as client:
        client.put("a", "x" * 1_000_000)  # The gateway rejects this before it has read it.
        with client.watch("a") as events:
            client.put("a", "1")
            assert next(events).kv.text == "1"
            server.restart()
            client.put("a", "2")
            assert next(events).kv.text == "2"
        assert client.request("GET", "/version").status == 200


def test_a_gateway_does_not_lend_its_certificate_to_anonymous_clients(server, authority):
    with Gateway([server.https_url], authority.peer_flags(authority.issue("root"))) as gateway:
        gateway.start()
        url = gateway.endpoint.client_url
        with Client(url, username="root", password="root", timeout=TIMEOUT_SECONDS) as client:
            client.set("/k", "v")
        with Client(url) as client, pytest.raises(ClientError, match="Insufficient credentials"):
            client.get("/k")


def test_an_import_copies_keys_and_enables_auth(server, authority):
    tls = tls_of(authority, "root")
    vardctl(server, tls, "put a imported")
    with start_server("vard") as target:
        url = target.endpoint.client_url
        line = f"import --from {server.https_url} --to {url} --from-ca-file {tls.ca}"
        line += f" --from-cert-file {tls.cert} --from-key-file {tls.key}"
        command = [sys.executable, "-m", "vard_http", *line.split()]
        subprocess.run(command, check=True, timeout=TIMEOUT_SECONDS)
        with v3.Client(url, username="u", password="u", timeout=TIMEOUT_SECONDS) as client:
            assert client.get("a").text == "imported"
        with v3.Client(url) as client, pytest.raises(v3.Refused, match="user name is empty"):
            client.get("a")


@contextmanager
def https_port(kind, flags):
    if kind != "proxy":
        with secure_server(*flags) as server:
            yield server.tls_port
        return
    with start_server("vard") as member, ExitStack() as stack:
        lease = lease_port()
        stack.callback(lease.release)
        proxy = stack.enter_context(Proxy("vard", [member.endpoint.peer_url], "--proxy=on", *flags))
        urls = f"https://127.0.0.1:{lease.port},{proxy.endpoint.client_url}"
        proxy.extra_flags += (f"--listen-client-urls={urls}",)
        proxy.serve()
        yield lease.port


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["member", "proxy"])
def test_only_a_site_that_cors_names_may_use_a_browsers_certificate(authority, kind):
    flags = authority.client_flags(authority.issue("server", "127.0.0.1"))
    flags += [f"--trusted-ca-file={authority.ca_file}", "--cors=https://friend.test:8443"]
    context = authority.client(authority.issue("root"))
    with https_port(kind, flags) as port:
        address = f"127.0.0.1:{port}"

        def status(request, headers):
            with closing(HTTPSConnection(address, context=context)) as connection:
                connection.request(*request.split(), headers=headers)
                return connection.getresponse().status

        foreign = (
            {"Origin": "https://a.test"},
            {"Origin": "null"},
            {"Sec-Fetch-Site": "same-site"},
        )
        allowed = ({}, {"Origin": f"https://{address}"}, {"Origin": "https://friend.test:8443"})
        preflight = "OPTIONS /etcdserverpb.KV/Put"
        for request in ("POST /v2/keys/q", "POST /v3/lease/leases", "GET /vard/backup", preflight):
            assert {status(request, headers) for headers in foreign} == {403}
            assert {status(request, headers) for headers in allowed} <= {200, 201}
        link = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "document"}
        assert status("GET /ui", link) == 200
        without_tls = {"Origin": f"http://{address}", "Sec-Fetch-Site": "cross-site"}
        assert status("POST /ui/v3/lease/leases", {**without_tls, "X-Vard-Ui": "1"}) == 403
