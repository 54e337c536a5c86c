"""--auto-rejoin repairs damage to any one file of a data directory, whichever it is."""

import json
import random
import sqlite3

import pytest

from tests.harness.clients.v2 import value_of, write
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.repairs import REJOIN, assert_healthy, failure_of, wait_for_log, wipe
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until
from vard_http.embed import Server

OCCASIONAL_FILES = {
    "backups.json": json.dumps([1]),
    "excluded-peers.json": json.dumps({"urls": [], "time_ns": 1}),
    "history-erased": "1",
}
"""Other features write these."""


def overwritten(content):
    return random.Random(0).randbytes(len(content))


def emptied(content):
    return b""


def halved(content):
    return content[: len(content) // 2]


@pytest.mark.parametrize(
    "damage", [pytest.param(overwritten, marks=pytest.mark.ci), emptied, halved]
)
def test_a_member_serves_again_after_damage_to_each_of_its_files(damage):
    with stable_cluster(REJOIN) as cluster:
        leader, other, victim = leader_first(cluster)
        data = victim.directory / "data"
        lease = lease_port()
        urls = f"{victim.endpoint.client_url},https://127.0.0.1:{lease.port}"
        victim.extra_flags += ("--auto-tls", f"--listen-client-urls={urls}")
        victim.restart()
        wait_until((data / "vard.db-commit").exists)
        names = {str(path.relative_to(data)) for path in data.rglob("*") if path.is_file()}
        assert names >= {"vard.db", "vard.db-wal", "vard.db-notes", "fixtures/client/key.pem"}
        for name in sorted({*OCCASIONAL_FILES, *(n for n in names if "partial" not in n)}):
            write(leader, "key", name)
            wait_until((data / "vard.db-commit").exists)
            victim.kill()
            path = data / name
            if name in OCCASIONAL_FILES:
                path.write_text(OCCASIONAL_FILES[name])
            path.write_bytes(damage(path.read_bytes()))
            victim.start()
            assert_healthy([leader, other, victim])
            assert value_of(victim, "key") == name
        lease.release()


def test_damaged_notes_do_not_make_real_data_give_way_to_another_cluster():
    with running_cluster("vard", 3, [REJOIN]) as cluster:
        survivor, *others = cluster.servers
        write(survivor, "key", "real")
        survivor.terminate()
        data = survivor.directory / "data"
        (data / "vard.db-notes").write_bytes(b"")
        data.rename(survivor.directory / "unmounted")
        for server in others:
            wipe(server)
        cluster.start()
        wipe(survivor)
        (survivor.directory / "unmounted").rename(data)

        assert "The two cannot be merged" in failure_of(survivor)
        wait_for_log(survivor, "vard.db-notes is unreadable")
        assert (data / "vard.db").exists()
        assert not (data / "set-aside").exists()


@pytest.mark.parametrize(
    "name", [pytest.param("vard.db-notes", marks=pytest.mark.ci), "vard.db-commit"]
)
def test_without_a_quorum_an_intact_database_is_not_given_up(name):
    """Only that database has the write, and the advice for lost data would force another."""
    with stable_cluster(REJOIN) as cluster:
        intact, lost, lagging = leader_first(cluster)
        lagging.kill()
        write(intact, "key", "acknowledged")
        path = intact.directory / "data" / name
        wait_until(path.exists)
        intact.kill()
        wipe(lost)
        path.write_bytes(b"")
        for server in (lost, lagging):
            server.spawn()

        message = failure_of(intact)
        assert f"{name} is unreadable" in message
        assert "delete that file" in message
        assert "--force-new-cluster" not in intact.log()
        path.unlink()
        intact.spawn()
        assert_healthy(cluster.servers)
        assert value_of(lagging, "key") == "acknowledged"


@pytest.mark.parametrize(
    "name", [pytest.param("vard.db-wal", marks=pytest.mark.ci), "vard.db-notes"]
)
def test_a_member_whose_data_is_in_doubt_waits_for_peers_that_start_later(name):
    with stable_cluster(REJOIN) as cluster:
        first, *others = cluster.servers
        for number in range(20):
            write(first, "key", str(number))
        record = first.directory / "data" / "vard.db-commit"
        wait_until(record.exists)
        recorded = record.read_bytes()
        write(first, "key", "last")
        wait_until(lambda: record.read_bytes() != recorded)
        for server in cluster.servers:
            server.kill()
        path = record.with_name(name)
        path.write_bytes(halved(path.read_bytes()))

        first.spawn()
        wait_for_log(first, "If they cannot be started, stop this member")
        for server in others:
            server.spawn()
        assert_healthy(cluster.servers)
        assert value_of(first, "key") == "last"


@pytest.mark.ci
def test_a_member_on_an_old_sqlite_writes_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 34, 1))
    settings = {"auto_tls": True, "listen_client_urls": "https://127.0.0.1:0"}
    with pytest.raises(Exception, match=r"uses SQLite 3\.34\.1, but vard-http needs 3\.37\.0"):
        Server(data_dir=tmp_path / "data", **settings).start()
    assert list(tmp_path.iterdir()) == []
