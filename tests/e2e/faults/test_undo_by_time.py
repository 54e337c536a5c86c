"""An undo by time on real processes, with a wrong clock or a standby that was down.

Each case also runs with the members of the release before, and with its vardctl.
"""

import re
import subprocess
import time
from contextlib import closing
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from loadtest.releases import last_source
from tests.e2e.faults.shim import MISSING, Shim, compiled
from tests.harness.clients.vardctl import previous_vardctl, run
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server
from tests.harness.servers.standby import await_equal, await_status, client, url_of
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._backup.locations.times import format_time
from vard_http._util import clocks
from vard_http.embed import Server as EmbeddedServer

DAY_NS = 24 * 3600 * 10**9
TIMEOUTS = (f"--timeout={TIMEOUT_SECONDS}s", f"--total-timeout={TIMEOUT_SECONDS}s")

versions = pytest.mark.parametrize(
    "old", [pytest.param(None, marks=pytest.mark.ci, id="current"), "member", "vardctl"]
)


def vardctl(server, line):
    result = run(server, *TIMEOUTS, *line.split())
    assert result.status == 0, result
    return result.out


def undo(server, line, old=None):
    """Returns the exit status, and the revisions that the command offers."""
    arguments = [*TIMEOUTS, "undo", "--yes", *line.split()]
    if old == "vardctl":
        command = [*previous_vardctl(server), *arguments]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
        status, message = ended.returncode, ended.stderr
    else:
        result = run(server, *arguments)
        status, message = result.status, result.err
    offered = re.search(r"give one of the revisions ([\d, .]+)", message)
    return status, re.findall(r"\d+", offered[1]) if offered else []


def now():
    """Returns a time that is apart from the writes around it, as a query has milliseconds."""
    time.sleep(0.005)
    moment = format_time(time.time_ns())
    time.sleep(0.005)
    return moment


def start_with_shims(cluster, old=None):
    """Starts the cluster, and returns its leader, a follower, and each member's shim."""
    library = compiled()
    if library is None:
        pytest.skip(MISSING)
    shims = {}
    for server in cluster.servers:
        server.source = last_source() if old == "member" else None
        shim = shims[server] = Shim(
            library, server.directory / "data", server.directory / "control"
        )
        command = ["env", *shim.environment(), *server.command()]
        server.command = command.copy
    cluster.start()
    follower = cluster.followers()[0]
    return cluster.leader(), follower, shims


@versions
def test_a_follower_whose_clock_is_behind_hides_no_bad_value(old):
    with closing(Cluster("vard", 3)) as cluster:
        leader, follower, shims = start_with_shims(cluster, old)
        shims[follower].set(clock_offset_ns=-DAY_NS)
        for api in ("--v2", "--v3"):
            vardctl(leader, f"put {api} /app/flag good")
            good = vardctl(leader, f"history {api} /app/flag").splitlines()[1].split()[0]
            moment = now()
            vardctl(leader, f"put {api} /app/flag bad")
            for number in range(4):
                vardctl(follower, f"put {api} /other/{number} v")
            for server in (leader, follower):
                status, choices = undo(server, f"{api} /app/@{moment}", old)
                assert (status, good in choices) == (4, True)
                assert undo(server, f"{api} /unchanged/@{moment}", old) == (0, [])
            assert vardctl(leader, f"get {api} /app/flag") == "bad\n"
            assert undo(leader, f"{api} /app/@{good}", old) == (0, [])
            assert vardctl(leader, f"get {api} /app/flag") == "good\n"


@pytest.mark.parametrize("error_ns", [-DAY_NS, DAY_NS])
def test_a_wrong_clock_that_has_stamped_all_changes_is_noticed(error_ns):
    with closing(Cluster("vard", 3)) as cluster:
        leader, follower, shims = start_with_shims(cluster)
        shims[follower].set(clock_offset_ns=error_ns)
        vardctl(follower, "put --v3 /app/flag good")
        moment = now()
        vardctl(follower, "put --v3 /app/flag bad")
        for server in (leader, follower):
            status, choices = undo(server, f"--v3 /app/@{moment}")
            assert (status, "2" in choices) == (4, True)


@pytest.mark.parametrize(
    ("role", "ending"),
    [
        pytest.param("follower", "corrected", marks=pytest.mark.ci),
        ("follower", "down"),
        ("leader", "corrected"),
        ("leader", "down"),
        ("restarted", "down"),
    ],
)
def test_a_clock_that_is_no_longer_wrong_hides_no_bad_value(role, ending):
    with closing(Cluster("vard", 3)) as cluster:
        leader, follower, shims = start_with_shims(cluster)
        wrong = leader if role == "leader" else follower
        if role == "restarted":
            wrong.kill()
        shims[wrong].set(clock_offset_ns=-DAY_NS)
        if role == "restarted":
            wrong.start()
        for api in ("--v2", "--v3"):
            vardctl(wrong, f"put {api} /app/flag good")
        moment = now()
        for api in ("--v2", "--v3"):
            vardctl(wrong, f"put {api} /app/flag bad")
        shims[wrong].set(clock_offset_ns=0)
        other = next(server for server in cluster.servers if server is not wrong)
        if ending == "down":
            wrong.terminate()
        other.terminate()  # It forgets what it has seen of that clock.
        other.start()
        for api in ("--v2", "--v3"):
            good = vardctl(other, f"history {api} /app/flag").splitlines()[2].split()[0]
            status, choices = undo(other, f"{api} /app/@{moment}")
            assert (status, good in choices) == (4, True)


def test_only_a_time_with_a_fraction_asks_about_milliseconds(monkeypatch):
    second = time.time_ns() // 10**9 * 10**9 - 60 * 10**9
    with EmbeddedServer() as member:
        server = SimpleNamespace(endpoint=SimpleNamespace(client_url=member.endpoint))
        for value, milliseconds in (("good", -900), ("bad", 5), ("worse", -5)):
            with monkeypatch.context() as patch:
                patch.setattr(clocks, "time_ns", lambda at=second + milliseconds * 10**6: at)
                vardctl(server, f"put --v3 /app/flag {value}")
        whole = datetime.fromtimestamp(second // 10**9, UTC).strftime("%FT%T")
        assert undo(server, f"--v3 /app/@{whole}.000Z") == (4, ["2", "3", "4"])
        assert undo(server, f"--v3 /app/@{whole}Z") == (0, [])
        assert vardctl(server, "get --v3 /app/flag") == "good\n"


@pytest.mark.parametrize("restarts", [0, 1, 2])
@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_a_clock_that_jumps_ahead_expires_no_history(api, restarts):
    def stamp_and_sweep():
        vardctl(follower, f"put {api} /other v")
        vardctl(follower, "diff --v2 /app/flag@0")
        with client(follower) as connected:
            connected.compact(connected.put("other", ""), physical=True)

    with closing(Cluster("vard", 3)) as cluster:
        leader, follower, shims = start_with_shims(cluster)
        vardctl(leader, f"put {api} /app/flag good")
        vardctl(leader, f"put {api} /app/flag bad")
        for server in (leader, follower):  # This writes their v2 histories to the disk.
            vardctl(server, "diff --v2 /app/flag@0")
        shims[follower].set(clock_offset_ns=400 * DAY_NS)
        for _ in range(restarts):
            follower.kill()
            follower.start()
            stamp_and_sweep()
        stamp_and_sweep()
        for server in (leader, follower):
            assert "good" in vardctl(server, f"history {api} /app/flag")


@pytest.mark.etcd
@versions
def test_a_standby_that_was_down_deletes_no_good_keys(old):
    with Server("etcd") as etcd:
        etcd.start()
        with (
            Server("vard", extra_flags=[f"--standby-of={url_of(etcd)}"]) as standby,
            client(etcd) as connected,
        ):
            standby.source = last_source() if old == "member" else None
            standby.start()
            await_status(standby, healthy=True)
            connected.put("/app/first", "v")
            await_equal(etcd, standby)
            standby.kill()
            for number in range(30):
                good = connected.put(f"/app/{number}", "good")
            moment = now()
            connected.put("/app/0", "bad")
            standby.start()
            line = f"--v3 --history-from {url_of(standby)} /app/@"
            status, choices = undo(etcd, line + moment, old)
            assert (status, str(good) in choices) == (4, True)
            assert len(list(connected.range("/app/"))) == 31
            assert undo(etcd, f"{line}{good}", old) == (0, [])
            assert {kv.text for kv in connected.range("/app/")} == {"v", "good"}
