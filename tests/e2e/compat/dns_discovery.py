"""Sets up a command-line client that discovers its endpoints in DNS SRV records.

etcdctl queries the name servers in /etc/resolv.conf, on port 53. The client therefore runs in a
mount namespace with a private copy of that file. This needs root and a kernel that allows it.
"""

import os
import random
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.compat.etcdctl import Etcdctl
from tests.e2e.compat.etcdctl_commands import UNREACHABLE
from tests.e2e.compat.nameserver import name_server
from tests.harness.servers.processes import Kind, start_server

DNS_PORT = 53


@contextmanager
def client_with_dns(client_type: type[Etcdctl], kind: Kind, directory: Path) -> Iterator[Etcdctl]:
    """Starts a server, and yields a client that can find it only through the domain store.test.

    Skips the test if mount namespaces are not available.
    """
    if not _can_mount():
        pytest.skip("replacing /etc/resolv.conf needs root and a mount namespace")
    # The port is fixed, so a random loopback address keeps parallel tests apart.
    address = "127." + ".".join(str(random.randint(1, 250)) for _ in range(3))
    resolv_conf = directory / "resolv.conf"
    resolv_conf.write_text(f"nameserver {address}\n")
    script = f'mount --bind {resolv_conf} /etc/resolv.conf && exec "$@"'
    with start_server(kind, ["--host-whitelist=*"]) as server:
        service = ("SRV", f"1 1 {server.port} n1.store.test.")
        records = {
            "_etcd-client._tcp.store.test.": service,
            "_etcd-client-named._tcp.store.test.": service,
            "n1.store.test.": ("A", "127.0.0.1"),
        }
        with name_server(records, (address, DNS_PORT)):
            yield client_type(
                [server], UNREACHABLE, ["unshare", "--mount", "sh", "-c", script, "sh"]
            )


def _can_mount() -> bool:
    if os.geteuid() != 0:
        return False
    return subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode == 0
