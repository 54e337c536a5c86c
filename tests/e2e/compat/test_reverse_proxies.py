"""Tests that run etcdctl and curl through HAProxy and nginx, configured as the manual shows."""

import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest

from loadtest.processes import die_with
from tests.harness.clients.curl import curl, needs_curl, streaming_curl
from tests.harness.clients.v3 import get, put
from tests.harness.paths import DOCS
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.secure import Authority, secure_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

pytestmark = needs_curl

MANUAL = DOCS / "guides/networking.md"

NGINX_MAIN = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    %s
}
"""


class Proxy(NamedTuple):
    """Describes a running proxy. The tests prefix their keys with its name."""

    name: str
    url: str
    ca_file: str

    def etcdctl(self, *arguments):
        """Returns the command line that runs etcdctl through the proxy."""
        connection = [f"--endpoints={self.url}", f"--cacert={self.ca_file}"]
        timeouts = [f"--{kind}-timeout={TIMEOUT_SECONDS}s" for kind in ("dial", "command")]
        return ["etcdctl", *connection, *timeouts, *arguments]

    def target(self, path):
        """Returns the arguments with which curl requests `path` through the proxy."""
        return "--cacert", self.ca_file, self.url + path


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def member(authority):
    """Requires a client certificate on its TLS port, as a member of `vard-http init` does."""
    flags = authority.client_flags(authority.issue("member"))
    flags += ["--client-cert-auth", f"--trusted-ca-file={authority.ca_file}"]
    with secure_server(*flags) as server:
        yield server


@pytest.fixture(scope="module", params=["haproxy", "nginx", "haproxy-to-plain-http"])
def proxy(request, member, authority, tmp_path_factory):
    name, _, is_plain = request.param.partition("-")
    if shutil.which(name) is None:
        pytest.skip(f"{name} is not installed")
    directory = tmp_path_factory.mktemp(name)
    for stem in ("proxy", "client"):
        pair = authority.issue(stem)
        pem = Path(pair.cert_file).read_text() + Path(pair.key_file).read_text()
        (directory / f"{stem}.pem").write_text(pem)
    shutil.copy(authority.ca_file, directory / "ca.pem")
    lease = lease_port()
    text = re.search(rf"(?s)```{name}\n(.*?)```", MANUAL.read_text())[1]
    text = text.replace("10.0.0.9:2379", f"127.0.0.1:{lease.port}")
    if is_plain:
        text = re.sub("ssl ca-file .* alpn h2,http/1.1", "proto h2", text)
    member_port = member.port if is_plain else member.tls_port
    text = text.replace("10.0.0.1:2379", f"127.0.0.1:{member_port}")
    text = text.replace("/etc/vard", str(directory))
    config = directory / "proxy.conf"
    if name == "haproxy":
        config.write_text("global\n    maxconn 100\n" + text)
        command = ["haproxy", "-db", "-f", config]
    else:
        config.write_text(NGINX_MAIN % text)
        command = ["nginx", "-e", "stderr", "-p", directory, "-c", config]
    with running(command) as process:
        wait_until(lambda: process.poll() is not None or accepts(lease.port), f"{name} listens")
        assert process.poll() is None
        yield Proxy(request.param, f"https://127.0.0.1:{lease.port}", authority.ca_file)
    lease.release()


@contextlib.contextmanager
def running(command):
    setup = die_with(os.getpid())
    with subprocess.Popen(command, stdout=subprocess.PIPE, preexec_fn=setup) as process:
        try:
            yield process
        finally:
            process.kill()


def accepts(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.ci
@pytest.mark.etcd
def test_etcdctl_writes_reads_and_watches(proxy):
    key = f"{proxy.name}/etcdctl"
    value = b"v" * 1_000_000
    first = json.loads(subprocess.check_output(proxy.etcdctl("put", "-w=json", key, "first")))
    with running(proxy.etcdctl("watch", f"--rev={first['header']['revision']}", key)) as watch:
        assert [watch.stdout.readline() for _ in range(3)][-1] == b"first\n"
        assert subprocess.check_output(proxy.etcdctl("put", key), input=value) == b"OK\n"
        assert [watch.stdout.readline() for _ in range(3)][-1] == value + b"\n"
    assert subprocess.check_output(proxy.etcdctl("get", "--print-value-only", key)) == value + b"\n"


@pytest.mark.parametrize("version", ["1.1", "2"])
@pytest.mark.parametrize("path", ["/health", "/readyz", "/metrics", "/ui/", "/vard/backup"])
def test_curl_gets_an_endpoint(proxy, version, path):
    used, status, body = curl(f"--http{version}", "--location", *proxy.target(path))
    assert (used, status) == (version, 200)
    assert body


@pytest.mark.ci
def test_curl_writes_and_watches_v2_keys(proxy):
    path = f"/v2/keys/{proxy.name}"
    _, status, body = curl("-XPUT", "-dvalue=1", *proxy.target(path))
    assert status == 201
    index = json.loads(body)["node"]["modifiedIndex"]
    wait = f"{path}?wait=true&waitIndex={index + 1}"
    with streaming_curl(*proxy.target(wait)) as long_poll:
        curl("-XPUT", "-dvalue=2", *proxy.target(path))
        assert json.loads(long_poll.read())["node"]["value"] == "2"


def test_curl_watches_through_the_json_gateway(proxy):
    request = json.dumps({"create_request": {"key": "YQ=="}})
    with streaming_curl("-d", request, *proxy.target("/v3/watch")) as watch:
        assert json.loads(watch.readline())["result"]["created"]
        curl("-d", json.dumps({"key": "YQ==", "value": "Yg=="}), *proxy.target("/v3/kv/put"))
        (event,) = json.loads(watch.readline())["result"]["events"]
        assert event["kv"]["value"] == "Yg=="


@pytest.mark.skipif(shutil.which("nginx") is None, reason="nginx is not installed")
def test_peers_behind_nginx_name_the_missing_header_and_work_with_it(tmp_path):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster("vard", 2)))
        direct, proxied = cluster.servers
        private = lease_port()
        stack.callback(private.release)
        proxied.extra_flags = (f"--listen-peer-urls=http://127.0.0.1:{private.port}",)
        text = re.search(r"(?s)Peers behind nginx.*?```nginx\n(.*?)```", MANUAL.read_text())[1]
        text = text.replace("10.0.0.9:2380", proxied.endpoint.peer_url.removeprefix("http://"))
        text = text.replace("10.0.0.1:2380", f"127.0.0.1:{private.port}")
        config = tmp_path / "proxy.conf"
        command = ["nginx", "-e", "stderr", "-p", tmp_path, "-c", config]
        config.write_text(NGINX_MAIN % re.sub("proxy_(set|http).*", "", text))
        with running(command):
            direct.spawn()
            proxied.spawn()
            for server in cluster.servers:
                wait_until(lambda log=server.log: "$http_upgrade" in log(), "the advice is logged")
        config.write_text(NGINX_MAIN % text)
        with running(command):
            for server in cluster.servers:
                server.wait_ready()
            put(direct, "k", "v" * 1_000_000)
            assert get(proxied, "k") == "v" * 1_000_000
