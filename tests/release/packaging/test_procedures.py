"""Tests that type the procedures of the manual on three members, with TLS and auth."""

import re
import shutil

import pytest

from tests.harness.servers.deployment import MACHINES, Deployment, as_machine, command_blocks

pytestmark = pytest.mark.skipif(
    not (shutil.which("openssl") and shutil.which("curl")), reason="needs openssl and curl"
)

TEST_SETTINGS = "quota-backend-bytes: 1000000\nquota-mode: alarm\nbcrypt-cost: 4\n"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Sets up three members as docs/start/deploy.md says, with a quota that raises the alarm."""
    with Deployment(tmp_path_factory.mktemp("deployment")) as cluster:
        settings = cluster.create_site()
        for machine in MACHINES:
            cluster.configure(machine, settings + TEST_SETTINGS)
            cluster.start(machine)
        cluster.wait_until_ready()
        for heading in ("Connect", "Enable authentication"):
            for block in command_blocks("start/deploy.md", heading):
                cluster.type(block)
        yield cluster


@pytest.mark.skipif(not shutil.which("etcdctl"), reason="needs etcdctl")
def test_the_certificates_of_grpc_clients_name_their_users(cluster):
    _settings, create_user, _kubeadm = command_blocks("guides/kubernetes.md", "An external cluster")
    cluster.type(create_user)
    etcdctl = "ETCDCTL_CERT=site/{0}/{0}.pem ETCDCTL_KEY=site/{0}/{0}-key.pem etcdctl {1}"
    assert cluster.type(etcdctl.format("apiserver", "put /registry/a x")) == "OK\n"
    assert cluster.type(etcdctl.format("shop", "put /shop/a x")) == "OK\n"
    denied = cluster.type(etcdctl.format("shop", "get /registry/a 2>&1 || true"))
    assert "permission denied" in denied


def test_the_backup_before_an_upgrade_works_with_tls_and_auth(cluster):
    backup, _install = command_blocks("guides/upgrade.md", "Upgrade")
    cluster.type(backup)
    assert (cluster.directory / "before-upgrade.backup").stat().st_size > 0


def test_the_cluster_recovers_from_nospace(cluster):
    fill = "printf %0600000d 0 | vardctl put --v3 /shop/cache/{} 2>&1 >/dev/null"
    cluster.type(fill.format("first"))
    assert "database space exceeded" in cluster.type("! " + fill.format("second"))
    assert "NOSPACE" in cluster.type("vardctl alarm list")
    cluster.type(*command_blocks("guides/troubleshooting.md", "The NOSPACE alarm"))
    cluster.type(fill.format("second"))


def test_a_member_is_replaced(cluster):
    cluster.type("vardctl put --v3 /shop/before replacement")
    cluster.stop(3)
    change, wipe, start = command_blocks("guides/operations.md", "Replace a member")
    old_id = re.search(r"(\w+): name=node3", cluster.type("vardctl member list"))[1]
    cluster.type(change.replace(" ID", f" {old_id}"))
    cluster.type(wipe + start, 3)
    cluster.wait_until_ready()
    assert old_id not in cluster.type("vardctl member list")
    read = "vardctl --endpoints https://10.0.0.3:2379 get --v3 /shop/before"
    assert cluster.type(read) == "replacement\n"


def test_a_backup_is_restored(cluster):
    cluster.type("vardctl put --v3 /shop/state saved")
    cluster.type(*command_blocks("guides/backups.md", "Backup"))
    cluster.type("vardctl put --v3 /shop/state lost")
    (restore,) = command_blocks("guides/backups.md", "Restore")
    for machine in MACHINES:
        cluster.stop(machine)
    for machine in MACHINES:
        data = as_machine("/var/lib/vard-http/node1", machine)
        cluster.type(f"mv {data} {data}.before-restore", machine)
        cluster.type(restore, machine)
        cluster.start(machine)
    cluster.wait_until_ready()
    assert cluster.type("vardctl get --v3 /shop/state") == "saved\n"
