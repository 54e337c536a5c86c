"""A cluster that has lost all its volumes, but not its backups."""

import re
import time
from contextlib import closing

import pytest

from tests.harness.clients import v3
from tests.harness.servers.backups import metric, new_key, wait_until_shipped
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.repairs import REJOIN, advised, assert_healthy, wait_for_log, wipe
from tests.harness.servers.stable_clusters import STABLE_LEADER, stable_cluster
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until

CONTINUOUS = "--backup-continuous"
SCHEDULED = "--backup-interval=1s"


def put_and_back_up(server, value):
    v3.put(server, "key", value)
    url = server.endpoint.client_url
    now = time.time()
    if CONTINUOUS in server.extra_flags:
        wait_until_shipped(url)
    else:
        wait_until(lambda: metric(url, "last_success_timestamp_seconds") > now, "a backup")


def lose_volumes(servers):
    """Returns the line in which each member gives the choices, and stops them."""
    for server in servers:
        wipe(server)
        (server.directory / "log").unlink()
    for server in servers:
        server.spawn()
    for server in servers:
        wait_for_log(server, "its own backup of")
    for server in servers:
        server.terminate()
        assert not (server.directory / "data/vard.db").exists()
    return [re.search(".*its own backup of.*", server.log())[0] for server in servers]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("flags", "is_encrypted"), [([CONTINUOUS], False), ([SCHEDULED, REJOIN], True)]
)
def test_a_cluster_without_volumes_waits_beside_its_backups(flags, is_encrypted, tmp_path):
    key = tmp_path / "key"
    recipients = [f"--backup-recipient={new_key(key)}"] if is_encrypted else []
    with stable_cluster(f"--backup-dir={tmp_path}/backups", *flags, *recipients) as cluster:
        for value in ("first", "after a restore, with other IDs"):
            put_and_back_up(cluster.leader(), value)
            for message in lose_volumes(cluster.servers):
                run(*advised(message, "restore", KEY_FILE=key))
            cluster.start()
            assert v3.get(cluster.leader(), "key") == value


@pytest.mark.ci
@pytest.mark.parametrize("kind", [CONTINUOUS, SCHEDULED])
def test_an_initial_restore_that_stays_set_does_not_bring_back_the_old_state(kind, tmp_path):
    with start_server("vard") as source:
        v3.put(source, "key", "old")
        run("backup", "--endpoint", source.endpoint.client_url, tmp_path / "old")
    flags = [REJOIN, "--auto-resize", kind, f"--backup-dir={tmp_path}/backups"]
    with start_server("vard", [*flags, f"--initial-restore={tmp_path}/old"]) as server:
        for value in ("newer", "newest"):
            put_and_back_up(server, value)
            (message,) = lose_volumes([server])
            (arguments,) = re.findall("the source `(.*?)`", message)
            server.extra_flags = [*flags, f"--initial-restore={arguments}"]
            server.start()
            assert v3.get(server, "key") == value
        put_and_back_up(server, "unwanted")
        lose_volumes([server])
        server.extra_flags += [f"--backup-dir={tmp_path}/other"]
        server.start()
        assert v3.get(server, "key") == "newest"


def test_the_founders_wait_for_the_only_one_that_sees_the_backups(tmp_path):
    with closing(Cluster("vard", 3, [STABLE_LEADER, REJOIN])) as cluster:
        first, *others = cluster.servers
        first.extra_flags += (SCHEDULED, f"--backup-dir={tmp_path}")
        cluster.start()
        put_and_back_up(first, "value")
        for step in (wipe, Server.spawn):
            for server in cluster.servers:
                step(server)
        for server in others:
            wait_for_log(server, f"{first.endpoint.peer_url} may have backups")


def test_another_cluster_does_not_wait(tmp_path):
    flags = [STABLE_LEADER, SCHEDULED, f"--backup-dir={tmp_path}"]
    with closing(Cluster("vard", 3, flags)) as cluster:
        cluster.start()
        put_and_back_up(cluster.servers[0], "value")
        with start_server("vard", flags) as other:
            assert v3.get(other, "key") is None


def test_only_a_new_cluster_waits_for_a_location_that_cannot_be_read(tmp_path):
    loop = tmp_path / "loop.backup"
    loop.symlink_to(loop)  # Permissions would not bind root.
    flags = [f"--backup-dir={tmp_path}"]
    with Server("vard", extra_flags=flags) as server:
        server.spawn()
        wait_for_log(server, "or start once without --backup-dir")
        for server.extra_flags in ([], flags):
            server.restart()
            assert_healthy([server])
