"""The proxy sets up its process and its TLS as a member does."""

import resource

import pytest

from tests.harness.clients.v2 import get
from tests.harness.servers.secure import Authority, SecureServer
from tests.harness.servers.v2_proxy import Proxy

pytestmark = pytest.mark.ci


def test_it_raises_its_limit_on_files_and_presents_its_peer_certificate(tmp_path):
    authority = Authority(tmp_path)
    pair = authority.issue("both")
    trust = f"--trusted-ca-file={authority.ca_file}"
    with SecureServer([*authority.client_flags(pair), trust]) as member:
        member.extra_flags += (f"--advertise-client-urls=https://127.0.0.1:{member.tls_port}",)
        member.start()
        flags = ("--proxy=on", trust, *authority.peer_flags(pair))
        with Proxy("vard", [member.endpoint.peer_url], *flags) as proxy:
            command = proxy.command
            proxy.command = lambda: ["sh", "-c", 'ulimit -Sn 256 && exec "$@"', "sh", *command()]
            proxy.serve()
            assert get(proxy, "/v2/keys").status == 200
            soft, _ = resource.prlimit(proxy.pid, resource.RLIMIT_NOFILE)
            assert soft > 256
