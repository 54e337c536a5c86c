"""Checks that vardctl discovers its endpoints in DNS SRV records."""

from pathlib import Path

from tests.e2e.compat.dns_discovery import client_with_dns
from tests.e2e.compat.etcdctl import ctl
from tests.e2e.compat.etcdctl_commands import DNS
from tests.e2e.vardctl.vardctl import VardctlProcess


def test_endpoints_are_discovered_in_dns(tmp_path: Path) -> None:
    with client_with_dns(VardctlProcess, "vard", tmp_path) as vardctl:
        for command, status in DNS:
            assert vardctl.run(command).status == status, command
        insecure = vardctl.run(ctl("-D store.test --no-sync get foo"))
        assert "--insecure-discovery" in insecure.stderr[0]
        assert insecure.status == 1
