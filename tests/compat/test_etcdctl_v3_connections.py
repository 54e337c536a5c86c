"""etcdctl's v3 client with certificates, and with its endpoints in DNS, on vard_http and on etcd.

Only status and stdout are compared: on stderr are times, and what gRPC tells of connections.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.cluster.secure import Authority
from tests.compat.etcdctl import Etcdctl
from tests.compat.etcdctl_commands import ctl
from tests.compat.etcdctl_v3 import EtcdctlV3
from tests.compat.https import https_server
from tests.compat.test_etcdctl_dns import KINDS, finding, may_mount

pytestmark = pytest.mark.etcd

SHOWN = "--cert {cert} --key {key}"
IN_VAIN = "--dial-timeout 1s --command-timeout 1s"

OVER_TLS = [
    (f"--cacert {{ca}} {SHOWN} put foo bar", 0),
    (f"--cacert {{ca}} {SHOWN} --debug get foo", 0),
    (f"--insecure-transport=false --insecure-skip-tls-verify {SHOWN} get foo", 0),
    (f"--cacert {{ca}} {IN_VAIN} get foo", 1),
    (f"{SHOWN} {IN_VAIN} get foo", 1),
    ("--cacert {ca} --cert {cert} get foo", 128),
    ("--cacert {ca}.missing get foo", 128),
]
BY_DNS = [
    ("-d store.test put foo bar", 0),
    ("--discovery-srv store.test get foo", 0),
    ("--discovery-srv store.test --discovery-srv-name named get foo", 0),
    (f"-d store.test --insecure-discovery=false {IN_VAIN} get foo", 1),
    ("-d none.test get foo", 1),
]

OverTls = tuple[list[EtcdctlV3], dict[str, str]]
"""A client of each kind, and the files to fill into its commands."""


@pytest.fixture(scope="module")
def over_tls(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OverTls]:
    authority = Authority(tmp_path_factory.mktemp("tls"))
    client = authority.issue("client")
    files = {"ca": authority.ca_file, "cert": client.cert_file, "key": client.key_file}
    with ExitStack() as stack:
        servers = [stack.enter_context(https_server(kind, authority)) for kind in KINDS]
        yield [EtcdctlV3([each], each.https_url) for each in servers], files


@pytest.mark.parametrize(("line", "status"), OVER_TLS)
def test_certificates(over_tls: OverTls, line: str, status: int) -> None:
    etcdctls, files = over_tls
    vard, etcd = (etcdctl.run(ctl(line.format(**files))) for etcdctl in etcdctls)
    assert (vard.status, vard.stdout) == (etcd.status, etcd.stdout)
    assert vard.status == status


@pytest.fixture(scope="module")
def by_dns(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Etcdctl]]:
    if not may_mount():
        pytest.skip("only root may give etcdctl another /etc/resolv.conf, and not everywhere")
    with ExitStack() as stack:
        yield [finding(EtcdctlV3, kind, tmp_path_factory.mktemp(kind), stack) for kind in KINDS]


@pytest.mark.parametrize(("line", "status"), BY_DNS)
def test_endpoints_in_dns(by_dns: list[Etcdctl], line: str, status: int) -> None:
    vard, etcd = (etcdctl.run(ctl(line)) for etcdctl in by_dns)
    assert (vard.status, vard.stdout) == (etcd.status, etcd.stdout)
    assert vard.status == status
