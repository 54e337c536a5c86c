"""Tests that cause each finding and each alert, follow the advice, and see it clear."""

import errno
import json
import re
import shutil
import socket
import threading
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import pytest
import trustme

from tests.e2e.monitoring.drills import ALERTS, Drill
from tests.e2e.monitoring.greedy_client import WATCH, be_greedy, needs_second_address
from tests.harness.clients.reports import report, send, v2_client, v3_client
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.backups import keys, new_key, rejection
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.corruption import lose_deletions
from tests.harness.servers.processes import Endpoint
from tests.harness.servers.processes import Server as Process
from tests.harness.servers.standby import drain
from tests.harness.waiting import wait_until
from vard_http._api.v3.integrity import hash_check
from vard_http._backup.scheduled.directory import BackupDirectory
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.reports import statistics
from vard_http._protobuf.fences import hand_back_fence
from vard_http._rejoin import repair
from vard_http._rejoin.repair import Join, decide_start
from vard_http._storage.log import LogTable
from vard_http.client import ClientError
from vard_http.embed import Cluster, Server

each_api = pytest.mark.parametrize("api", ["v2", "v3"])

QUOTA_BYTES = 400_000


def write(server, api, key="/k", size=1):
    """Writes a key, and returns whether that succeeded."""
    with (v2_client if api == "v2" else v3_client)(server) as client, suppress(ClientError):
        (client.set if api == "v2" else client.put)(key, "v" * size)
        return True
    return False


def other(api):
    return "v2" if api == "v3" else "v3"


@pytest.mark.ci
@each_api
def test_a_quota_fills(api, tmp_path):
    low = f'VardQuotaLow,api="{api}"'
    failing = f'VardFailedRequests,api="{api}"'
    full, cause = ("space.v2-full", "v2-quota") if api == "v2" else ("space.v3-alarm", "v3-alarm")
    no_space = f'VardNoSpace,cause="{cause}"'
    with Server(quota_backend_bytes=QUOTA_BYTES, quota_mode="alarm") as server:
        drill = Drill([server], tmp_path)
        with drill.phase(firing=[low], silent=[no_space, f'VardQuotaLow,api="{other(api)}"']):
            for number in range(4):
                assert write(server, api, f"/big/{number}", QUOTA_BYTES * 23 // 100)
        drill.finds(f"space.{api}-quota")
        with drill.phase(
            firing=[no_space, failing], silent=[f'VardFailedRequests,api="{other(api)}"']
        ):
            assert not write(server, api, "/big/more", QUOTA_BYTES // 5)
            drill.finds(full, "health.unhealthy")
        assert b"\nvard_nospace_alarm 1\n" in send(server, "GET", "/metrics")[1]

        drill.vardctl("rm", f"--{api}", "-r", "/big")
        if api == "v3":
            assert "`vardctl compact` would free" in drill.vardctl("du")
            assert full in drill.findings(), "deleting is not enough"
            drill.vardctl("compact", "--yes")
            drill.vardctl("alarm", "disarm")
        drill.finds("space.ok", "health.ok")
        with drill.phase(silent=[low, no_space, failing]):
            assert write(server, api, "/big/more", QUOTA_BYTES // 5)
    drill.check_alerts()


@each_api
def test_keys_fill_the_memory(api, tmp_path):
    with Server(memory_limit_bytes=150_000, quota_mode="alarm") as server:
        drill = Drill([server], tmp_path)
        drill.expect(silent=["VardKeyMemoryLow"])
        names = (f"/big/{number:0250}" for number in range(1000))
        while "space.memory-low" not in drill.findings():
            assert all(write(server, api, next(names)) for _ in range(4))
        drill.expect(firing=["VardKeyMemoryLow"])
        assert not all(write(server, api, name) for name in names)
        drill.finds("space.memory-full")
        assert not write(server, other(api), "/new"), "both APIs share the memory"
        assert write(server, api, f"/big/{0:0250}"), "an update needs no memory"

        drill.vardctl("rm", f"--{api}", "-r", "/big")
        if api == "v3":
            assert not all(write(server, api, f"/more/{number:0250}") for number in range(30))
            drill.finds("space.memory-full")
            drill.vardctl("compact", "--yes")
        drill.finds("space.ok", "health.ok")
        drill.expect(silent=["VardKeyMemoryLow"])
        assert write(server, other(api), "/new")
    drill.check_alerts()


def test_a_prefix_fills_a_store_that_recovers(tmp_path):
    filling, rejected = (
        f'{name},prefix="/big/",client="127.0.0.1"'
        for name in ("VardStoreFilling", "VardGrowthRejected")
    )
    size = QUOTA_BYTES // 100
    with Server(quota_backend_bytes=QUOTA_BYTES) as server:
        drill = Drill([server], tmp_path)
        assert all(write(server, "v3", f"/big/{number}", size) for number in range(77))
        drill.finds("space.filling")
        drill.expect(firing=[filling], silent=[rejected])
        assert not all(write(server, "v3", f"/big/{number}", size) for number in range(105))
        drill.finds("space.rejecting", "health.ok")
        assert "space.v3-quota" not in drill.findings()
        drill.expect(firing=[rejected], silent=[filling, "VardQuotaLow", "VardNoSpace"])

        drill.vardctl("rm", "--v3", "-r", "/big")
        assert write(server, "v3", "/big/more", size)
        drill.finds("space.ok")
        drill.expect(silent=[filling, rejected, "VardQuotaLow"])
    drill.check_alerts()


@each_api
def test_a_disk_fills(api, tmp_path, monkeypatch):
    free_bytes = mock.Mock(return_value=100 << 20)
    monkeypatch.setattr("vard_http._replica.disk.disk.free_bytes", free_bytes)
    alerts = ["VardDiskLow", 'VardNoSpace,cause="disk"']
    with Server() as server:
        drill = Drill([server], tmp_path)
        drill.finds("space.disk")
        free_bytes.return_value = 1 << 20
        wait_until(lambda: not write(server, api, size=100_000))
        drill.finds("space.disk-full")
        drill.expect(firing=alerts)

        free_bytes.return_value = 10 << 30
        drill.finds("space.ok")
        with drill.phase(silent=alerts):
            assert write(server, api, size=100_000)
    drill.check_alerts()


def test_a_disk_hangs(tmp_path):
    append = LogTable.append
    repaired = threading.Event()

    def hanging_append(*arguments):
        repaired.wait()
        return append(*arguments)

    with Server() as server, ThreadPoolExecutor(1) as client:
        drill = Drill([server], tmp_path)
        with mock.patch.object(LogTable, "append", hanging_append):
            try:
                client.submit(write, server, "v3")
                drill.finds("disk.hangs")
                drill.expect(firing=["VardDiskHangs"])
            finally:
                repaired.set()
        assert write(server, "v3")
        assert "disk.hangs" not in drill.findings()
        drill.expect(silent=["VardDiskHangs"])
    drill.check_alerts()


@each_api
def test_a_disk_is_slow_and_an_idle_member_recovers(api, tmp_path, monkeypatch):
    append = LogTable.append

    def slow_append(*arguments):
        time.sleep(1.05)
        return append(*arguments)

    alerts = ["VardSlowFsync", "VardVerySlowFsync", f'VardSlowRequests,api="{api}"']
    metrics = mock.create_autospec(
        statistics.ApiStatistics.metrics, side_effect=statistics.ApiStatistics.metrics
    )
    monkeypatch.setattr(statistics.ApiStatistics, "metrics", metrics)
    with Server() as server:
        drill = Drill([server], tmp_path)
        for _ in range(35):
            assert write(server, api)
        with (
            drill.phase(firing=alerts, silent=[f'VardSlowRequests,api="{other(api)}"']),
            mock.patch.object(LogTable, "append", slow_append),
        ):
            assert write(server, api)
        drill.finds("disk.slow", "requests.slow")
        (slow,) = report(server, "slow", limit=1)["requests"]
        assert (slow["api"], slow["phases"]["disk"] > 1) == (api, True)

        (member_statistics,) = metrics.call_args.args
        for _ in range(statistics.RECENT_SECONDS):
            member_statistics.take_reading()
        assert drill.findings().isdisjoint({"disk.slow", "requests.slow"})
        drill.expect(silent=alerts)
    drill.check_alerts()


@pytest.mark.ci
@each_api
def test_members_die(api, tmp_path):
    one_down = ["VardMembersDown", "VardLostMessages"]
    two_down = ["VardInsufficientMembers", "VardNoLeader"]
    with Cluster() as cluster:
        drill = Drill(cluster, tmp_path)
        survivor = cluster.leader
        first, second = cluster.followers
        first.kill()
        with drill.phase(firing=one_down, silent=two_down):
            for _ in range(5):
                assert write(survivor, api)
            drill.finds("health.unreachable", "quorum.no-margin")
            drill.wait_for_increase("etcd_network_peer_sent_failures_total")
        with drill.phase(firing=[*two_down, "VardFailedProposals"]):
            second.kill()
            assert not write(survivor, api)
            drill.finds("quorum.lost", "leader.none")

        first.start()
        second.start()
        drill.finds("health.ok", "quorum.ok", "leader.ok", "peers.ok")
        drill.expect(silent=[*one_down, *two_down, "VardFailedProposals"])
    drill.check_alerts()


def test_a_cluster_has_two_voters(tmp_path):
    """tests/e2e/rejoin/test_advice.py adds the third."""
    with Cluster(size=2) as cluster:
        drill = Drill(cluster, tmp_path)
        drill.finds("quorum.two-voters", "health.ok")


@each_api
def test_a_member_is_cut_off(api, tmp_path, monkeypatch):
    # Both thresholds are lowered, because thousands of writes would take too long.
    monkeypatch.setattr(rules, "LAG_WARN_ENTRIES", 5)
    monkeypatch.setitem(
        ALERTS["VardLagging"], "expr", ALERTS["VardLagging"]["expr"].replace("5000", "5")
    )
    with Cluster() as cluster:
        drill = Drill(cluster, tmp_path)
        leader = cluster.leader
        cluster.partition(cluster.followers[0])
        for _ in range(10):
            assert write(leader, api)
        drill.finds("lag.behind", "leader.differs")
        drill.expect(firing=["VardLagging"])

        cluster.heal()
        drill.finds("lag.ok", "leader.ok", "peers.ok")
        drill.expect(silent=["VardLagging"])
    drill.check_alerts()


def test_leaders_change(tmp_path, monkeypatch):
    with Cluster() as cluster:
        drill = Drill(cluster, tmp_path)
        drill.finds("term.ok")
        with drill.phase(silent=["VardManyLeaderChanges"]):
            for _ in range(4):
                wait_until(
                    lambda: (
                        send(cluster.leader, "POST", "/ui/leader", headers={"X-Vard-UI": "1"})[0]
                        == 200
                    )
                )
        drill.clears("term.changed", "term.recent-elections")

        with drill.phase(firing=["VardManyLeaderChanges"]):
            for _ in range(4):
                former = cluster.leader
                former.partition()
                wait_until(lambda former=former: cluster.leader is not former)
                former.heal()
        drill.finds("term.changed", "term.recent-elections")

        monkeypatch.setattr(statistics, "RECENT_ELECTIONS_SECONDS", 0)
        drill.clears("term.changed", "term.recent-elections")
        drill.expect(silent=["VardManyLeaderChanges"])
    drill.check_alerts()


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


def test_an_added_member_never_starts(cluster, tmp_path):
    with Server() as absent:
        absent.stop()
        drill = Drill(cluster, tmp_path)
        body = json.dumps({"peerURLs": list(absent.config.listen_peer_urls), "isLearner": True})
        assert send(cluster.leader, "POST", "/v3/cluster/member/add", body)[0] == 200
        drill.finds("health.not-started")
        (id,) = re.findall(r"^(\w+)\[unstarted\]", drill.vardctl("member", "list"), re.MULTILINE)
        drill.vardctl("member", "remove", id)
        drill.finds("health.ok")


@pytest.mark.parametrize(
    "finding", ["data.corrupt", "data.no-majority", "data.removed-member", "data.hand-back"]
)
def test_a_corrupt_alarm_is_raised(finding, server, tmp_path):
    """tests/e2e/rejoin/test_corruption.py covers the detection, and the rebuilding of a member."""
    own_id = int(json.loads(send(server, "GET", "/ui/status")[1])["id"], 16)
    member = {
        "data.corrupt": own_id,
        "data.no-majority": 0,
        "data.removed-member": 7,
        "data.hand-back": hand_back_fence(1),
    }[finding]
    alarm = {"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": str(member)}
    assert send(server, "POST", "/v3/maintenance/alarm", json.dumps(alarm))[0] == 200
    drill = Drill([server], tmp_path)
    drill.finds(finding)
    drill.expect(firing=["VardCorrupt"])

    confirmation = ["--yes"] if finding == "data.hand-back" else []
    drill.vardctl("alarm", "disarm", *confirmation)
    drill.clears(finding)
    with drill.phase(silent=["VardCorrupt"]):
        assert write(server, "v3")
    drill.check_alerts()


def test_the_endpoints_are_wrong(cluster, server, tmp_path):
    drill = Drill(cluster, tmp_path)
    assert write(cluster[0], "v2"), "the member list with the highest commit index counts"
    drill.endpoints.append(server.endpoint)
    drill.finds("urls.not-a-member")
    drill.endpoints.pop()
    drill.finds("urls.ok")

    server.stop()
    drill = Drill([server], tmp_path)
    drill.finds("health.no-members")
    drill.endpoints[:] = cluster.endpoints
    drill.finds("health.ok")


def test_an_advertised_url_is_wrong(server, tmp_path, request):
    endpoint = Endpoint()
    request.addfinalizer(endpoint.release)
    settings = {"data_dir": tmp_path / "data", "listen_peer_urls": endpoint.peer_url}
    with Server(**settings, advertise_client_urls=server.endpoint) as wrong:
        for _ in range(3):
            assert write(wrong, "v2"), "the member list with the highest commit index counts"
        drill = Drill([wrong], tmp_path)
        drill.finds("urls.wrong-member")
        server.stop()
        drill.finds("urls.unreachable")
    with Server(**settings) as corrected:
        Drill([corrected], tmp_path).finds("urls.ok")


def test_backups_fail(tmp_path, monkeypatch):
    monkeypatch.setattr(rules, "BACKUP_OVERDUE_MARGIN_SECONDS", 0)
    alerts = ["VardBackupFailing", "VardBackupOverdue"]
    obstacle = tmp_path / "volume"
    obstacle.touch()
    with Server(backup_dir=obstacle / "backups", backup_interval="1s") as server:
        drill = Drill([server], tmp_path)
        drill.finds("backup.never")
        drill.expect(firing=alerts)

        obstacle.unlink()
        drill.finds("backup.ok")
        drill.expect(silent=alerts[:1])
        with mock.patch.object(BackupDirectory, "write", side_effect=OSError(errno.ENOSPC, "full")):
            drill.finds("backup.failing")
        drill.finds("backup.ok")
    drill.check_alerts()


@pytest.mark.parametrize("is_continuous", [False, True])
def test_backups_share_a_small_disk(is_continuous, tmp_path):
    place = tmp_path / "backups"
    small = mock.Mock(f_bavail=80 << 20, f_bfree=0, f_blocks=1 << 30, f_frsize=1)
    settings = {"backup_interval": "1s", "backup_continuous": is_continuous}
    with Server(data_dir=tmp_path / "data", backup_dir=place, **settings) as server:
        drill = Drill([server], tmp_path)
        wait_until(lambda: write(server, "v3") and len(list(place.glob("*.backup"))) > 1)
        oldest = min(place.glob("*.backup"))
        with mock.patch("os.statvfs", return_value=small):
            drill.finds("backup.limited")
            drill.expect(firing=["VardBackupLimited"])
        drill.clears("backup.limited")
        drill.expect(silent=["VardBackupLimited"])
    assert not oldest.exists()
    assert keys(place) == "/k"
    drill.check_alerts()


def test_a_clone_writes_to_the_same_backup_directory(tmp_path, caplog):
    place = tmp_path / "backups"
    with Server(data_dir=tmp_path / "data", backup_dir=place, backup_keep=1) as server:
        drill = Drill([server], tmp_path)
        drill.finds("backup.ok")
        assert write(server, "v3", "real")
        server.stop()
        shutil.copytree(tmp_path / "data", tmp_path / "clone")
        with Server(data_dir=tmp_path / "clone", backup_dir=place, backup_interval="1s") as clone:
            wait_until(lambda: len(list(place.iterdir())) > 1)
            clone.stop()
            before = set(place.iterdir())
            server.start()
            drill.finds("backup.foreign")
            drill.expect(firing=["VardBackupForeign"])
            wait_until(lambda: set(place.iterdir()) > before)
            clone.start()
            for _ in range(20):
                assert write(clone, "v3", "clone")
            count = len(list(place.iterdir()))
            wait_until(lambda: len(list(place.iterdir())) > count + 1)
        assert "two copies of one member" in rejection(place)

        server.stop()
        caplog.clear()
        server.start()
        drill.finds("backup.foreign")
        for path in re.findall(r"did not write .* path=(\S+)", caplog.text):
            Path(path).unlink()
        server.stop()
        server.start()
        drill.finds("backup.ok")
        drill.expect(silent=["VardBackupForeign"])
    assert keys(place) == "real"
    drill.check_alerts()


def test_a_continuous_backup_falls_behind(tmp_path):
    with Server(backup_dir=tmp_path / "backups", backup_continuous=True) as server:
        drill = Drill([server], tmp_path)
        drill.finds("backup.current")
        drill.rewrite = metric("vard_backup_age_seconds", 60)
        drill.finds("backup.behind")
        drill.expect(firing=["VardBackupBehind"])

        drill.rewrite = {}
        drill.finds("backup.current")
        drill.expect(silent=["VardBackupBehind"])
    drill.check_alerts()


def metric(name, value):
    """Returns the rewrite that gives a metric another value."""
    return {rf"^({name}(\{{.*\}})?) \S+$": rf"\1 {value}"}


def added(*lines):
    return {r"^(?=etcd_server_has_leader )": "".join(f"{line}\n" for line in lines)}


OLD_VERSION = {r"^vard_(recent|nospace_cause).*\n": ""}


@pytest.mark.parametrize(
    ("finding", "alert", "rewrite"),
    [
        ("files.near-limit", "VardFewFileDescriptors", metric("process_max_fds", 5)),
        (
            "version.differs",
            "VardMixedVersions",
            {r'(?<=vard_build_info\{version=")[^"]+': "0.5.0"},
        ),
        (None, "VardPendingProposals", metric("etcd_server_proposals_pending", 2000)),
        (None, "VardPendingProposals", metric("vard_v3_pending_writes", 2000)),
        ("peers.disconnected", None, metric("etcd_network_active_peers", 0)),
        ("peers.one-way", None, metric("vard_peer_one_way", 1)),
        ("lag.unapplied", None, {r'"applied": ?\d+': '"applied":-2000'}),
        ("term.differs", None, {r'"term": ?\d+': '"term":0'}),
        ("members.learner", None, metric("etcd_server_is_learner", 1)),
        ("members.differs", None, {r'"peerURLs":\["http': '"peerURLs":["https'}),
        (
            "backup.none-yet",
            None,
            added("vard_backup_age_seconds +Inf", "vard_backup_interval_seconds 60"),
        ),
        (
            "backup.overdue",
            "VardBackupOverdue",
            added("vard_backup_age_seconds 600", "vard_backup_interval_seconds 60"),
        ),
        ("term.elections", None, OLD_VERSION | metric("etcd_server_leader_changes_seen_total", 9)),
        ("space.alarm", "VardNoSpace", OLD_VERSION | metric("vard_nospace_alarm", 1)),
        ("space.quota", None, OLD_VERSION | metric("etcd_mvcc_db_total_size_in_bytes", 2e9)),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_member_reports_a_condition_of_its_host_or_version(
    finding, alert, rewrite, cluster, tmp_path
):
    drill = Drill(cluster, tmp_path)
    findings = [finding] if finding else []
    alerts = [alert] if alert else []
    drill.rewrite = rewrite
    drill.finds(*findings)
    drill.expect(firing=alerts)
    drill.rewrite = {}
    drill.clears(*findings)
    drill.expect(silent=alerts)
    if alert:
        drill.check_alerts()


@pytest.mark.parametrize(
    ("alert", "histogram"),
    [
        ("VardSlowPeers", "etcd_network_peer_round_trip_time_seconds"),
        ("VardSlowCheckpoints", "vard_checkpoint_duration_seconds"),
    ],
)
def test_a_member_reports_a_slow_network_or_checkpoint(alert, histogram, cluster, tmp_path):
    drill = Drill(cluster, tmp_path)
    with drill.phase(firing=[alert]):
        drill.rewrite = {rf'^({histogram}_bucket.*le="\+Inf".*) \S+$': r"\1 1000000"}
    drill.rewrite = {}
    drill.expect(silent=[alert])
    drill.check_alerts()


@needs_second_address
def test_a_client_leaks_watches(tmp_path, monkeypatch):
    monkeypatch.setattr("vard_http._listener.fairness.shares.REPORTED_SECONDS", 0)
    with Server(max_watch_bytes=16 << 10) as server:
        drill = Drill([server], tmp_path)
        with be_greedy(server, [WATCH] * 20):
            drill.finds("clients.share")
            drill.expect(firing=['VardClientAtShare,address="127.0.0.2",budget="v3-watches"'])
        drill.clears("clients.share")
        drill.expect(silent=["VardClientAtShare"])
    drill.check_alerts()


def test_memory_grows(server, tmp_path):
    drill = Drill([server], tmp_path)
    drill.expect(silent=["VardMemoryGrows"])
    drill.rewrite = metric("process_resident_memory_bytes", 1e11)
    drill.expect(firing=["VardMemoryGrows"], minutes=30)
    drill.rewrite = {}
    drill.expect(silent=["VardMemoryGrows"])
    drill.check_alerts()


@pytest.mark.ci
def test_a_member_lacks_the_backup_recipient(tmp_path):
    recipient = new_key(tmp_path / "key")
    flags = [f"--backup-dir={tmp_path / 'backups'}", "--backup-continuous"]
    encrypted = (*flags, f"--backup-recipient={recipient}")
    with running_cluster("vard", 3, encrypted) as cluster:
        odd = cluster.servers[1]
        odd.extra_flags = (*flags, "--quota-mode=alarm")
        odd.restart()
        problems = settings_problems(cluster)
        assert re.fullmatch(r".* --backup-recipient: hash \w+ on n1, n3; none on n2", problems[0])
        assert problems[1:] == [
            "the members differ in --quota-mode: recover on n1, n3; alarm on n2"
        ]
        odd.extra_flags = encrypted
        odd.restart()
        assert not settings_problems(cluster)


def settings_problems(cluster):
    endpoints = ",".join(server.endpoint.client_url for server in cluster.servers)
    result = run_with_environment(["--endpoints", endpoints, "check", "-o", "json"], {})
    findings = [each for each in json.loads(result.out)["findings"] if each["check"] == "settings"]
    assert findings
    return [each["finding"] for each in findings if each["level"] != "ok"]


def test_one_member_reports_another_setting_or_none(cluster, tmp_path):
    drill = Drill(cluster, tmp_path)
    drill.rewrite = {r'(?<=flag="max-txn-ops",value=")128': "64"}
    drill.finds("settings.differs")
    drill.rewrite = {r"^vard_cluster_setting.*\n": ""}  # As up to 0.12.
    drill.finds("settings.ok")


def test_the_force_flag_is_left_set(tmp_path):
    with Server(data_dir=tmp_path / "data") as server:
        assert write(server, "v3")
    with Server(data_dir=tmp_path / "data", force_new_cluster=True) as server:
        Drill([server], tmp_path).finds("settings.force")
    with Server(data_dir=tmp_path / "data") as server:
        assert "settings.force" not in Drill([server], tmp_path).findings()


def test_a_clock_is_wrong(cluster, tmp_path):
    drill = Drill(cluster, tmp_path)
    request = drill.request

    async def request_with_old_date(method, path, *, endpoint=None):
        response = await request(method, path, endpoint=endpoint)
        if endpoint == cluster[0].endpoint:
            response.headers["date"] = "Thu, 01 Jan 2015 00:00:00 GMT"
        return response

    with mock.patch.object(drill, "request", request_with_old_date):
        drill.finds("clock.skewed")
    drill.finds("clock.ok")


def in_place_of(member, **settings):
    """Returns a server with the ports and, by default, the name and data of a stopped member."""
    config = member.config
    inherited = {
        "name": member.name,
        "data_dir": member.data_dir,
        "listen_client_urls": member.endpoint,
        "listen_peer_urls": ",".join(config.listen_peer_urls),
        "initial_advertise_peer_urls": ",".join(config.initial_advertise_peer_urls),
    }
    return Server(**inherited | settings)


def replacement_for(member, drill, remove, add):
    """Runs the advised commands for a stopped member, and returns the server to start instead."""
    drill.vardctl(*remove)
    member.data_dir.rename(member.data_dir.with_suffix(".old"))
    printed = re.findall(r'ETCD_(\w+)="(.*)"', drill.vardctl(*add))
    return in_place_of(member, **{name.lower(): value for name, value in printed})


def test_data_differs_while_the_deciding_member_is_down(tmp_path, monkeypatch):
    monkeypatch.setattr(hash_check, "POLL_INTERVAL_SECONDS", 0.05)
    # On a busy machine, each poll stalls the members of this process for up to a second. An
    # election then discards the result of the hash check before the next poll can see it.
    with Cluster(strict_reconfig_check=False, enable_v2=False, election_timeout=5000) as cluster:
        drill = Drill(cluster, tmp_path)
        broken, absent = cluster.followers
        with v3_client(broken) as client:
            client.put("deleted", "old")
            client.delete("deleted")
            for _ in range(3):
                client.put("large", "x" * (1 << 20))  # flushes the earlier rows to disk
        broken.stop()
        lose_deletions(broken.data_dir)
        absent.kill()
        broken.start()
        drill.finds("data.undecided")

        absent.start()
        drill.finds("data.corrupt")
        assert "data.undecided" not in drill.findings()
        remove, add, disarm = drill.advised_commands("data")
        broken.stop()
        with replacement_for(broken, drill, remove, add):
            drill.vardctl(*disarm)
            drill.finds("data.ok", "health.ok")


@pytest.mark.parametrize("outcome", ["it dies", "its URL is corrected"])
def test_the_leader_is_unreachable(outcome, cluster, server, tmp_path):
    server.stop()
    hidden = cluster.followers[0]
    drill = Drill([member for member in cluster if member is not hidden], tmp_path)
    hidden.stop()
    with in_place_of(hidden, advertise_client_urls=server.endpoint) as leader:
        body = json.dumps({"to": json.loads(send(leader, "GET", "/ui/status")[1])["id"]})
        wait_until(
            lambda: any(
                send(member, "POST", "/ui/leader", body, headers={"X-Vard-UI": "1"})[0] == 200
                for member in drill.servers
            )
        )
        drill.finds("leader.unreachable", "health.unreachable")
        if outcome == "it dies":
            leader.kill()
            drill.finds("leader.ok", "health.unreachable")
    hidden.start()
    drill.finds("leader.ok", "health.ok")


def test_two_members_have_the_same_name(cluster, tmp_path):
    drill = Drill(cluster, tmp_path)
    twin, original = cluster.followers
    twin.stop()
    with in_place_of(twin, name=original.name):
        drill.finds("members.duplicate-name")
    twin.start()
    drill.finds("members.ok", "health.ok")


def test_a_member_is_started_as_a_new_cluster(tmp_path):
    with Cluster(strict_reconfig_check=False) as cluster:
        drill = Drill(cluster, tmp_path)
        for _ in range(3):
            assert write(cluster.leader, "v3"), "the list with the highest commit index counts"
        lost = cluster.followers[0]
        lost.stop()
        shutil.rmtree(lost.data_dir)
        # The same peer URL gives it the same member ID, but its cluster has no other members.
        # It would wait if it were called during its start.
        with mock.patch.object(repair, "BRIEF_QUIET_SECONDS", 0), in_place_of(lost):
            drill.finds("members.other-cluster")
            remove, add = drill.advised_commands("members")
        with replacement_for(lost, drill, remove, add):
            drill.finds("members.ok", "health.ok")


def test_a_member_rejoins(tmp_path):
    with Cluster(auto_rejoin=True) as cluster:
        drill = Drill(cluster, tmp_path)
        lost = cluster.followers[0]
        lost.stop()
        shutil.rmtree(lost.data_dir)

        def crash_before_joining(*facts):
            if isinstance(outcome := decide_start(*facts), Join):
                raise OSError("crash")
            return outcome

        with mock.patch.object(repair, "decide_start", crash_before_joining):
            lost.start()
            wait_until(lambda: not lost.is_running)
        drill.finds("health.rejoining")
        lost.start()
        drill.finds("members.rejoined", "health.ok")


def test_a_standby_loses_its_source(tmp_path):
    alerts = ["VardStandbyFailing", "VardStandbyStopped", "VardTakeoverUnfinished"]
    with socket.create_server(("127.0.0.1", 0)) as taken, Server() as source:
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        assert write(source, "v3")
        with Server(standby_of=source.endpoint, takeover_client_urls=url) as standby:
            drill = Drill([standby], tmp_path)
            drain(standby)
            drill.finds("standby.takeover")
            drill.expect(firing=["VardTakeoverUnfinished"])
            drill.vardctl("standby", "abort")
            drill.vardctl("standby", "pause")
            drill.finds("standby.paused")
            drill.vardctl("standby", "resume")
            drill.finds("standby.ok")
            drill.expect(silent=alerts)
            source.stop()
            drill.finds("standby.failing")
            drill.expect(firing=["VardStandbyFailing"])
            shutil.rmtree(source.data_dir)
            source.start()
            drill.finds("standby.stopped")
            drill.expect(firing=["VardStandbyStopped"])
            source.stop()
            drill.vardctl("standby", "promote", "--force", "--yes")
            drill.finds("standby.ports")
            taken.close()
            drill.clears("standby.ports", "standby.stopped")
            drill.expect(silent=alerts)
    drill.check_alerts()


def test_the_old_source_of_a_standby_comes_back(tmp_path, monkeypatch):
    monkeypatch.setattr("vard_http._standby.supervision.OLD_SOURCE_POLL_SECONDS", 0.1)
    with Server() as source, Server(standby_of=source.endpoint) as standby:
        drill = Drill([standby], tmp_path)
        drain(standby)
        source.stop()
        drill.finds("standby.takeover")
        drill.vardctl("standby", "takeover", "--yes")
        source.start()
        drill.finds("standby.old_source")
        drill.expect(firing=["VardOldSourceServes"])
        source.stop()
        drill.clears("standby.old_source")
        drill.expect(silent=["VardOldSourceServes"])
    drill.check_alerts()


def test_a_certificate_expires(tmp_path):
    ca = trustme.CA()
    path = tmp_path / "peer.pem"

    def issue(days):
        end = datetime.now(UTC) + timedelta(days=days)
        ca.issue_cert("127.0.0.1", not_after=end).private_key_and_cert_chain_pem.write_to_path(path)

    alerts = ["VardCertificateExpiresSoon", "VardCertificateExpiresVerySoon"]
    issue(29)
    with Server(peer_cert_file=path, peer_key_file=path) as server:
        drill = Drill([server], tmp_path)
        drill.finds("tls.expiring")
        assert str(path).encode() in send(server, "GET", "/ui/check")[1]
        drill.expect(firing=alerts[:1], silent=alerts[1:])
        issue(-1)
        drill.finds("tls.expired")
        drill.expect(firing=alerts)
        issue(31)
        drill.finds("tls.ok")
        drill.expect(silent=alerts)
    drill.check_alerts()


def test_a_peer_certificate_is_replaced_by_an_unusable_one(tmp_path):
    ca = trustme.CA()
    ca.cert_pem.write_to_path(tmp_path / "ca.pem")
    path = tmp_path / "peer.pem"
    good = ca.issue_cert("127.0.0.1")
    good.private_key_and_cert_chain_pem.write_to_path(path)
    refusing = socket.socket()
    refusing.bind(("127.0.0.1", 0))
    absent = f"https://127.0.0.1:{refusing.getsockname()[1]}"
    with (
        refusing,
        Server(
            listen_peer_urls="https://127.0.0.1:0",
            peer_cert_file=path,
            peer_key_file=path,
            peer_trusted_ca_file=tmp_path / "ca.pem",
        ) as server,
    ):
        drill = Drill([server], tmp_path)
        drill.vardctl("member", "add", "--learner", "absent", absent)
        for bad in (
            ca.issue_cert("other.example").private_key_and_cert_chain_pem,
            trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem,
            good.private_key_pem,
        ):
            bad.write_to_path(path)
            drill.finds("tls.unusable")
            good.private_key_and_cert_chain_pem.write_to_path(path)
            drill.finds("tls.ok")


@pytest.mark.ci
def test_half_of_a_renewal_is_installed(tmp_path):
    ca = trustme.CA()
    good = ca.issue_cert("127.0.0.1")
    good.cert_chain_pems[0].write_to_path(tmp_path / "server.pem")
    key = tmp_path / "server.key"
    good.private_key_pem.write_to_path(key)
    with Server(
        listen_client_urls="http://127.0.0.1:0,https://127.0.0.1:0",
        cert_file=tmp_path / "server.pem",
        key_file=key,
    ) as server:
        drill = Drill([server], tmp_path)
        other_keys = (ca.issue_cert("127.0.0.1", key_type=kind) for kind in trustme.KeyType)
        for content in (*(each.private_key_pem.bytes() for each in other_keys), b"", None):
            if content is None:
                key.unlink()
            else:
                key.write_bytes(content)
            assert {"tls.unloadable", "tls.ok"} & drill.findings() == {"tls.unloadable"}
            good.private_key_pem.write_to_path(key)
            assert {"tls.unloadable", "tls.ok"} & drill.findings() == {"tls.ok"}


@pytest.mark.ci
def test_a_member_is_listed_with_a_mistyped_peer_url(cluster, tmp_path):
    drill = Drill(cluster, tmp_path)
    id = json.loads(send(cluster[0], "GET", "/ui/status")[1])["id"]
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        drill.vardctl("member", "update", id, f"http://127.0.0.1:{refusing.getsockname()[1]}")
        drill.finds("urls.peer-differs")
        (command,) = drill.advised_commands("urls")
        drill.vardctl(*command)
    drill.finds("urls.ok")


def test_a_configuration_lists_a_member_that_is_gone(cluster, tmp_path):
    """tests/e2e/site/ follows the advice."""
    gone = next(member for member in cluster if member is not cluster.leader)
    id = json.loads(send(gone, "GET", "/ui/status")[1])["id"]
    drill = Drill([member for member in cluster if member is not gone], tmp_path)
    drill.finds("members.ok")
    drill.vardctl("member", "remove", id)
    drill.finds("members.stale-configuration")


def test_a_handshake_fails(tmp_path):
    with Server(auto_tls=True, listen_client_urls="https://127.0.0.1:0") as server:
        assert Drill([server], tmp_path).findings() == {"health.tls"}


def test_a_member_starts_without_a_quorum():
    """Only a process answers probes while it starts, which health.not-serving depends on."""
    endpoints = [Endpoint("n1"), Endpoint("n2")]
    initial = ",".join(f"{each.name}={each.peer_url}" for each in endpoints)
    first, second = (
        Process("vard", each, initial_cluster=initial, members=2) for each in endpoints
    )
    advice = rules.make_finding("health", "not-serving", reason="").advice

    def check():
        return run_with_environment(["--endpoints", endpoints[0].client_url, "check"], {}).out

    with first, second:
        first.spawn()
        wait_until(lambda: advice in check())
        second.spawn()
        wait_until(lambda: "all 2 members are healthy" in check())


def test_a_deployment_has_no_backups(tmp_path):
    deployed = {"initial_advertise_peer_urls": "http://node1.test:2380"}
    with Server(**deployed) as server:
        Drill([server], tmp_path).finds("backup.none")
    for settings in ({}, {**deployed, "backup_dir": tmp_path / "backups"}):
        with Server(**settings) as server:
            assert "backup.none" not in Drill([server], tmp_path).findings()


@pytest.mark.ci
def test_each_alert_and_each_finding_has_a_test():
    templates = tomllib.loads(Path(rules.__file__).with_name("findings.toml").read_text())
    problems = {
        f"{check}.{outcome}"
        for check, outcomes in templates.items()
        for outcome, template in outcomes.items()
        if template["level"] != "ok"
    }
    source = Path(__file__).read_text()
    mentioned = set(re.findall(r"Vard\w+|\b\w+\.[\w-]+", source)) | {
        "space.v2-quota",
        "space.v3-quota",
        # tests/simulated/simulator/members/test_quorum.py causes these.
        "quorum.full",
        "quorum.no-leader",
        "quorum.stalled",
        "quorum.unseen",
    }
    assert (problems | ALERTS.keys()) - mentioned == set()
