"""What each kind of listener of a real member serves, and over which protocol."""

import json
import re
import ssl
import subprocess
import tempfile
from typing import NamedTuple

import grpc
import pytest

from tests.harness.clients.channels import open_channel
from tests.harness.clients.curl import curl, needs_curl, streaming_curl
from tests.harness.clients.v2 import watcher_count
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.servers.secure import Authority, https_status
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._protobuf import messages
from vard_http._protobuf.protobuf import decode, encode

pytestmark = [needs_curl, pytest.mark.ci]

MAX_STREAMS = 2
H2C = "--http2-prior-knowledge"


class Ports(NamedTuple):
    """Describes a member whose HTTP and gRPC are on separate listeners."""

    server: Server
    https: str
    metrics: str
    grpc_socket: str
    authority: Authority
    tls_options: tuple[str, ...]
    """With these, curl presents a certificate whose common name is root."""


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("authority"))
    root = authority.issue("root")
    options = ("--cacert", authority.ca_file, "--cert", root.cert_file, "--key", root.key_file)
    endpoint = Endpoint()
    lease = lease_port()
    https = f"https://127.0.0.1:{lease.port}"
    # The path of a socket is limited to about 100 bytes, which pytest's directories can exceed.
    with tempfile.TemporaryDirectory() as directory:
        grpc_socket = f"{directory}/grpc.sock"
        flags = [
            f"--listen-client-urls=unix://{grpc_socket}",
            f"--listen-client-http-urls={endpoint.client_url},{https}",
            "--listen-metrics-urls=http://127.0.0.1:0",
            *authority.client_flags(authority.issue("member")),
            f"--trusted-ca-file={authority.ca_file}",
            "--client-cert-auth",
            "--tls-min-version=TLS1.3",
            "--host-whitelist=127.0.0.1,localhost",
            f"--max-concurrent-streams={MAX_STREAMS}",
        ]
        with Server("vard", endpoint, extra_flags=flags) as server:
            server.start()
            metrics = re.search(r"listening for metrics on (http://[0-9.:]+)", server.log())[1]
            yield Ports(server, https, metrics, grpc_socket, authority, options)
    lease.release()


def test_the_metrics_port_is_logged_and_speaks_http_2(ports):
    assert curl(H2C, f"{ports.metrics}/readyz") == ("2", 200, b"ok\n")
    assert curl(H2C, f"{ports.metrics}/v2/keys")[:2] == ("2", 404)


@pytest.mark.parametrize("protocol", ["--http1.1", H2C])
def test_the_client_urls_do_not_serve_http(ports, protocol):
    with pytest.raises(subprocess.CalledProcessError):
        curl(protocol, "--unix-socket", ports.grpc_socket, "http://localhost/version")


def test_the_http_urls_do_not_serve_grpc(ports):
    with (
        open_channel(ports.server.port) as channel,
        pytest.raises(grpc.RpcError) as raised,
    ):
        channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", TIMEOUT_SECONDS)
    assert raised.value.code() == grpc.StatusCode.UNIMPLEMENTED


def test_grpc_messages_may_be_compressed(ports):
    value = bytes(1_000_000)
    target = f"unix://{ports.grpc_socket}"
    with open_channel(target, compression=grpc.Compression.Gzip) as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put", encode)
        create = messages.WatchRequest(create_request=messages.WatchCreateRequest(key=b"gzip"))
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch", encode)(iter([create]))
        assert decode(messages.WatchResponse, next(watch)).created
        put(messages.PutRequest(key=b"gzip", value=value), TIMEOUT_SECONDS)
        assert value in next(watch)
        get = channel.unary_unary("/etcdserverpb.KV/Range", encode)
        assert value in get(messages.RangeRequest(key=b"gzip"), TIMEOUT_SECONDS)
        with pytest.raises(grpc.RpcError, match="after decompression larger than max"):
            put(messages.PutRequest(key=b"gzip", value=3 * value), TIMEOUT_SECONDS)


def test_the_host_whitelist_applies_to_http_2_without_tls(ports):
    host = "-HHost: rebound.test"
    assert curl(H2C, host, f"{ports.server.endpoint.client_url}/version")[:2] == ("2", 421)
    assert curl(*ports.tls_options, host, f"{ports.https}/version")[:2] == ("2", 200)


def test_the_minimum_tls_version_is_enforced(ports):
    context = ports.authority.client(ports.authority.issue("old"))
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    port = int(ports.https.rpartition(":")[2])
    with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
        https_status(port, context, "GET", "/version")


def test_a_v2_stream_over_http_2_gets_events_until_the_client_leaves(ports):
    url = f"{ports.https}/v2/keys/stream"
    with streaming_curl(*ports.tls_options, f"{url}?wait=true&stream=true") as events:
        wait_until(lambda: watcher_count(ports.server) == 1, "the watch has begun")
        for value in ("1", "2"):
            curl(*ports.tls_options, "-XPUT", f"-dvalue={value}", url)
            assert json.loads(events.readline())["node"]["value"] == value
    wait_until(lambda: watcher_count(ports.server) == 0, "the watch has ended")


def test_a_call_to_the_json_gateway_waits_while_all_streams_are_in_use(ports):
    url = ports.server.endpoint.client_url
    watch = ("-d", json.dumps({"create_request": {"key": "YQ=="}}), f"{url}/v3/watch")
    status = ("-d{}", f"{url}/v3/maintenance/status")
    with streaming_curl(*watch) as first:
        assert first.readline()
        with streaming_curl(*watch) as second:
            assert second.readline()
            with pytest.raises(subprocess.CalledProcessError) as raised:
                curl("-m0.3", *status)
            assert raised.value.returncode == 28  # This is curl's status for a timeout.
        assert curl(*status)[1] == 200


def test_a_client_certificate_authenticates_over_http_2(ports):
    root = json.dumps({"user": "root", "password": "secret"})
    users = "/v2/auth/users"
    enable = f"{ports.https}/v2/auth/enable"
    curl(*ports.tls_options, "-XPUT", "--json", root, f"{ports.https}{users}/root")
    assert curl(*ports.tls_options, "-XPUT", enable)[1] == 200
    assert curl(H2C, ports.server.endpoint.client_url + users)[1] == 401
    assert curl(*ports.tls_options, ports.https + users)[:2] == ("2", 200)
    assert curl(*ports.tls_options, "-XDELETE", enable)[1] == 200
