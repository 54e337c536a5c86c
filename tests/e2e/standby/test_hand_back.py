"""`vardctl standby hand-back`, from a cluster that never was a standby to a real etcd."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from msgspec.structs import replace

from loadtest.releases import extract, last_source
from tests.harness.clients.v2 import get
from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.clients.vardctl import previous_vardctl
from tests.harness.paths import DATA
from tests.harness.servers.processes import Endpoint, Server, etcd_release, start_server
from tests.harness.servers.standby import (
    SOURCE_FLAGS,
    client,
    content,
    enable_auth,
    etcdctl,
    fails,
    jwt_setting,
    kill_command,
    succeeds,
    url_of,
    vardctl,
)
from tests.harness.servers.transfers import run
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._standby.hand_back.journal import Journal, Step
from vard_http._standby.source import Source, SourceConnection
from vard_http.client import ClientError

pytestmark = pytest.mark.etcd

ACCEPT = "--accept-snapshot"
ROOT = {"username": "root", "password": "secret"}


class Killed(BaseException):
    """Like SIGKILL, it gives vardctl no chance to recover."""


class Site:
    """Has the old cluster, and the shell commands that replace it by etcd."""

    def __init__(self, old, directory, *, same_address, flags=SOURCE_FLAGS):
        self.old = old
        self.etcd = Server("etcd", old.endpoint if same_address else None, extra_flags=flags)
        self.file = directory / "back.db"
        self._pid_file = directory / "pid"
        self.to = () if same_address else ("--to", url_of(self.etcd))
        peer = self.etcd.endpoint.peer_url
        self.restore = (
            f"$(command -v etcdutl || echo etcdctl) snapshot restore {self.file}"
            f" --data-dir {self.etcd.directory}/data"
            f" --initial-cluster default={peer} --initial-advertise-peer-urls {peer}"
        )
        self.stop = kill_command(old)
        self.start = f"{shlex.join(self.etcd.command())} 2>/dev/null & echo $! > {self._pid_file}"
        self.switch = (self.stop, self.restore, self.start)

    def command(self, *steps):
        switch = "\n".join([f"set -e; PATH={shlex.quote(os.environ['PATH'])}", *steps])
        return ("standby", "hand-back", str(self.file), "--yes", *self.to, "--switch", switch)

    def stop_etcd(self):
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int(self._pid_file.read_text()), signal.SIGKILL)
        self._pid_file.unlink(missing_ok=True)

    def close(self):
        self.stop_etcd()
        self.etcd.close()


@pytest.fixture(autouse=True)
def bystanders():
    """etcd is not in service here."""


@pytest.fixture
def site(tmp_path, request):
    same_address = getattr(request, "param", False)
    with (
        start_server("vard", SOURCE_FLAGS) as old,
        closing(Site(old, tmp_path, same_address=same_address)) as site,
    ):
        assert accepts_writes(old)
        yield site


def accepts_writes(server):
    with suppress(RuntimeError):  # It has ended, or was never started.
        return "error" not in post_v3(server, "kv/put", key="aw==")
    return False


def when_serving(server, command):
    program = f"etcdctl --endpoints {url_of(server)}"
    return f"until {program} get k; do sleep 0.1; done; {program} {command}"


def assert_handed_back(etcd, before):
    """etcd 3.4 also has the put and the deletion of vardctl's own key."""
    found = content(etcd)
    if etcd_release() == (3, 4):
        found |= {"rows": found["rows"][:-2], "hash": before["hash"]}
    assert found == before


@pytest.mark.ci
@pytest.mark.parametrize("site", [False, True], ids=["elsewhere", "same IDs"], indirect=True)
def test_etcd_gets_everything_and_clients_log_in_again(site):
    post_v3(site.old, "lease/grant", ID=7, TTL=600)
    with client(site.old) as anonymous:
        for number in range(50):
            anonymous.put(f"k{number % 5}", "v", lease=7)
        anonymous.delete("k0")
    succeeds(site.old, "compact", "--yes")
    enable_auth(site.old)
    token = post_v3(site.old, "auth/authenticate", name="root", password="secret")["token"]
    before = content(site.old)
    assert "handed back" in succeeds(site.old, *site.command(*site.switch), ACCEPT)
    assert_handed_back(site.etcd, before)
    request = Request(
        f"{url_of(site.etcd)}/v3/kv/range", b'{"key": "aw=="}', {"Authorization": token}
    )
    with pytest.raises(HTTPError, match="Unauthorized") as rejection:
        urlopen(request, timeout=TIMEOUT_SECONDS)
    rejection.value.close()
    with client(site.etcd, **ROOT) as root, client(site.etcd) as anonymous:
        root.put("k", "after")
        with pytest.raises(ClientError):
            anonymous.put("k", "anonymous")
    assert "already" in succeeds(site.old, *site.command("false"))
    assert site.file.stat().st_mode & 0o777 == 0o600


def test_a_watch_resumes_and_a_jwt_of_the_same_key_stays_valid(tmp_path):
    flags = (*SOURCE_FLAGS, f"--auth-token={jwt_setting(tmp_path)}")
    with (
        start_server("vard", flags) as old,
        closing(Site(old, tmp_path, same_address=True, flags=flags)) as site,
    ):
        enable_auth(old)
        with client(old, **ROOT) as root, root.watch("k") as events:
            revisions = [root.put("k", value) for value in "ab"]
            assert next(events).kv.revision == revisions[0]
            token = root.api.token
            succeeds(old, *site.command(*site.switch))
            revisions.append(root.put("k", "c"))
            assert [next(events).kv.revision for _ in "bc"] == revisions[1:]
            assert root.api.token == token


def test_under_the_fence_reads_and_keepalives_continue_and_no_lease_expires(site):
    with client(site.old) as user:
        renewed, neglected = user.grant(600), user.grant(5)
        user.put("leased", "v", lease=neglected)

        def renew_until_fenced():
            while not alarms_of(site.old):
                user.keep_alive(neglected)
                time.sleep(0.1)

        with ThreadPoolExecutor(1) as thread:
            thread.submit(renew_until_fenced)
            interrupt(site, signal.SIGKILL)
        time.sleep(7)  # The test is that nothing happens when the TTL ends.
        assert user.get("leased").text == "v"
        assert user.keep_alive(renewed) == 600
        assert get(site.old, "/health").status == 503
        assert "undone" in fails(site.old, *site.command())
        wait_until(lambda: user.get("leased") is None, "the lease expires after the undo")


def restart(server, source):
    server.source = source
    server.kill()
    server.spawn()
    subprocess.run(when_serving(server, "alarm list"), shell=True, check=True)


def test_a_member_of_the_release_before_keeps_a_fence_and_hands_back(site):
    fails(site.old, *site.command(site.stop, "false"), "--wait=1")
    restart(site.old, last_source())
    assert not accepts_writes(site.old)
    assert "undone" in fails(site.old, *site.command("false"))
    succeeds(site.old, *site.command(kill_command(site.old), site.restore, site.start))
    assert accepts_writes(site.etcd)


def test_a_member_without_strict_fences_prevents_a_hand_back(site, monkeypatch):
    standby_status = Source.standby_status

    async def without_strict_fences(source, url):
        return replace(await standby_status(source, url), has_strict_fences=False)

    monkeypatch.setattr(Source, "standby_status", without_strict_fences)
    assert "older than 0.13" in fails(site.old, *site.command(*site.switch))
    assert accepts_writes(site.old)


def test_the_dry_run_changes_nothing(site):
    succeeds(site.old, "set", "/k", "v")
    result = vardctl(site.old, *site.command(*site.switch), "--dry-run")
    assert (result.status, "has v2 keys" in result.err) == (0, True)
    assert all(words in result.out for words in ("will pause", "v2", "key history", "tokens"))
    assert accepts_writes(site.old)
    assert not list(site.file.parent.iterdir())


@pytest.mark.parametrize("effects", range(1, 6))
def test_a_repetition_finishes_or_undoes_a_killed_run(site, effects, monkeypatch):
    """It is killed after each record of the journal, and each change of an alarm."""
    remaining = list(range(effects))
    write, set_fence = Journal.write, SourceConnection.set_fence

    def count(_):
        remaining.pop()
        if not remaining:
            raise Killed

    async def set_fence_and_count(*arguments):
        count(await set_fence(*arguments))

    with monkeypatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        patch.setattr(Journal, "write", lambda *arguments: count(write(*arguments)))
        patch.setattr(SourceConnection, "set_fence", set_fence_and_count)
        vardctl(site.old, *site.command(*site.switch))
    has_switched = not site.old.alive
    if has_switched:
        site.old.start()
        assert "Repeat `vardctl standby hand-back`" in vardctl(site.old, "check").out
        assert "still runs" in fails(site.old, *site.command(), "--wait=0.1")
        assert not accepts_writes(site.old)
        site.old.kill()
    result = vardctl(site.old, *site.command("false"))
    assert (result.status == 0) == has_switched == (effects > 3), result
    assert (accepts_writes(site.etcd), accepts_writes(site.old)) == (has_switched, not has_switched)


@pytest.mark.parametrize("ending", ["finish", "undo"])
def test_with_both_sides_down_the_one_that_is_started_wins(site, ending):
    assert "unfinished" in fails(site.old, *site.command(site.stop, "false"), "--wait=1")
    if ending == "finish":
        subprocess.run(f"{site.restore}; {site.start}", shell=True, check=True)
    else:
        site.old.start()
    assert (vardctl(site.old, *site.command()).status == 0) == (ending == "finish")
    assert accepts_writes(site.etcd if ending == "finish" else site.old)


def test_etcd_stays_fenced_while_the_old_cluster_runs(site):
    error = fails(site.old, *site.command(site.restore, site.start), "--wait=3")
    assert "undone" in error
    assert (accepts_writes(site.old), accepts_writes(site.etcd)) == (True, False)


def test_an_etcd_without_the_snapshot_keeps_the_old_cluster_fenced(site):
    interrupt(site, signal.SIGKILL)
    site.etcd.start()
    assert "accepts writes, so" in fails(site.old, *site.command(), "--wait=0.1")
    assert not accepts_writes(site.old)
    site.etcd.kill()
    assert "undone" in fails(site.old, *site.command())


def test_abandoning_a_move_ends_its_switch(site):
    disarm = (
        f"{sys.executable} -m vard_http._vardctl --endpoints {url_of(site.old)} alarm disarm --yes"
    )
    error = fails(site.old, *site.command(disarm, "sleep 600", *site.switch))
    assert ("fence was removed" in error, "undone" in error) == (True, True)
    assert accepts_writes(site.old)


@contextmanager
def waiting_for_the_stop(site):
    """Yields a real vardctl that has started etcd, and waits for the old cluster to stop."""
    program = [sys.executable, "-m", "vard_http._vardctl", "--endpoints", url_of(site.old)]
    command = [*program, *site.command(site.restore, site.start)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("waiting:" in line for line in process.stderr)
            yield process
        finally:
            process.kill()


def alarms_of(server):
    return post_v3(server, "maintenance/alarm").get("alarms", [])


def try_to_disarm(server):
    command = ["etcdctl", "--endpoints", url_of(server), "alarm", "disarm"]
    return subprocess.run(command, capture_output=True, text=True)


@pytest.mark.ci
def test_etcdctl_cannot_disarm_the_old_cluster_while_vardctl_does_not_look(site):
    before = content(site.old)
    with waiting_for_the_stop(site) as process:
        process.send_signal(signal.SIGSTOP)
        post_v3(site.old, "maintenance/alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
        result = try_to_disarm(site.old)
        assert (result.returncode, "repeat `vardctl standby" in result.stderr) == (1, True)
        assert [each["alarm"] for each in alarms_of(site.old)] == ["CORRUPT"]
        assert not accepts_writes(site.old)
        site.old.kill()
        process.send_signal(signal.SIGCONT)
        assert process.wait(TIMEOUT_SECONDS) == 0
    assert_handed_back(site.etcd, before)


def run_previous_vardctl(server, *arguments):
    command = [*previous_vardctl(server), *arguments]
    with tempfile.TemporaryFile("w+") as output:  # An etcd that it starts would keep a pipe open.
        status = subprocess.call(command, stdout=output, stderr=output)
        output.seek(0)
        return status, output.read()


def test_vardctl_of_the_release_before_undoes_and_finishes_its_own_hand_back(site):
    assert "undone" in run_previous_vardctl(site.old, *site.command("false"))[1]
    assert accepts_writes(site.old)
    before = content(site.old)
    assert run_previous_vardctl(site.old, *site.command(*site.switch))[0] == 0
    assert_handed_back(site.etcd, before)


def load_hand_back_of_0_12(site):
    """Replaces the site's files by those of a hand-back that 0.12.0 left before etcd's start.

    They are the directory of the fenced and killed member, the snapshot and the journal.
    """
    site.old.kill()
    shutil.rmtree(site.old.directory / "data")
    files = extract(DATA / "hand-back-0.12.0.tar.xz", site.file.parent)
    shutil.move(files / "data", site.old.directory)
    journal = Journal(site.file).path
    urls = {"old_urls": [url_of(site.old)], "etcd_urls": [url_of(site.etcd)]}
    journal.write_text(json.dumps(json.loads(journal.read_text()) | urls))


@pytest.mark.parametrize("ending", ["finish", "undo"])
def test_a_journal_of_0_12_is_taken_but_its_fence_is_not_trusted(site, ending):
    load_hand_back_of_0_12(site)
    subprocess.run(site.restore, shell=True, check=True)
    site.etcd.spawn()
    assert "may have been disarmed" in fails(site.old, *site.command())
    if ending == "finish":
        succeeds(site.old, *site.command(), ACCEPT)
    else:
        site.etcd.kill()
        site.old.spawn()
        assert "undone" in fails(site.old, *site.command())
    assert accepts_writes(site.etcd if ending == "finish" else site.old)


def test_v2_keys_stay_behind_only_on_request(site):
    late = f"ETCDCTL_API=2 etcdctl --endpoints {url_of(site.old)} set /k v"
    assert "undone" in fails(site.old, *site.command(late))
    assert get(site.old, "/v2/keys/k").status == 404
    succeeds(site.old, "set", "/k", "v")
    assert "give --discard-v2 to" in fails(site.old, *site.command(*site.switch))
    assert accepts_writes(site.old)
    for options in (["--discard-v2"], []):
        output = succeeds(site.old, *site.command(*site.switch), *options)
        assert "none of the v2 keys" in output.splitlines()[-1]


@pytest.mark.parametrize("reply", ["y", "n"])
def test_a_terminal_is_asked_about_v2_keys_in_spite_of_yes(site, reply):
    succeeds(site.old, "set", "/k", "v")
    program = [sys.executable, "-m", "vard_http._vardctl", "--endpoints", url_of(site.old)]
    keyboard, terminal = os.openpty()
    with open(keyboard, "w") as keys, open(terminal) as stdin:
        print(reply, file=keys, flush=True)
        status = subprocess.call([*program, *site.command(*site.switch)], stdin=stdin)
    assert (status == 0) == accepts_writes(site.etcd) == (reply == "y")


def test_accounts_cannot_change_under_the_fence(site):
    interrupt(site, signal.SIGKILL)
    assert "corrupt" in post_v3(site.old, "auth/role/add", name="lost")["error"]
    assert "undone" in fails(site.old, *site.command())
    assert "error" not in post_v3(site.old, "auth/role/add", name="lost")


def test_the_fenced_etcd_checks_permissions(site):
    """etcd 3.4 and 3.5 stop checking when an alarm is raised, but not if they start with one."""
    enable_auth(site.old)
    program = f"etcdctl --endpoints {url_of(site.etcd)}"
    errors = site.file.with_name("errors")
    intrude = (
        f"until {program} --user root:secret alarm list | grep CORRUPT; do sleep 0.1; done;"
        f" {program} role add intruder 2> {errors} || true"
    )
    assert "handed back" in succeeds(site.old, *site.command(*site.switch, intrude))
    assert "user name is empty" in errors.read_text()


def test_an_account_that_is_added_to_the_fenced_etcd_keeps_it_fenced(site):
    add_role = when_serving(site.etcd, "role add intruder")
    assert "users or roles were changed" in fails(site.old, *site.command(*site.switch, add_role))
    assert not accepts_writes(site.etcd)


def test_another_hash_keeps_etcd_fenced(site):
    with client(site.old) as writer:
        writer.put("k", "original")
    damage = f"sed -i s/original/damaged!/ {site.etcd.directory}/data/member/snap/db"
    command = site.command(site.stop, site.restore, damage, site.start)
    assert "has the hash" in fails(site.old, *command)
    assert not accepts_writes(site.etcd)


def test_members_that_were_restored_apart_stay_fenced(site):
    def restore_and_start(member, cluster):
        data = member.directory / "data"
        shutil.rmtree(data, ignore_errors=True)
        peers = ",".join(f"{each.endpoint.name}={each.endpoint.peer_url}" for each in cluster)
        endpoint = member.endpoint
        own = f"--name {endpoint.name} --initial-advertise-peer-urls {endpoint.peer_url}"
        restore = f"{site.restore} --data-dir {data} --initial-cluster {peers} {own}"
        subprocess.run(restore, shell=True, check=True)
        member.spawn()

    fails(site.old, *site.command(site.stop), "--wait=1")
    with Server("etcd", Endpoint("second"), extra_flags=SOURCE_FLAGS) as second:
        members = [site.etcd, second]
        site.to = ("--to", ",".join(map(url_of, members)))
        command = site.command()
        for member in members:
            restore_and_start(member, [member])
            subprocess.run(when_serving(member, "alarm list"), shell=True, check=True)
        assert "different clusters" in fails(site.old, *command, "--wait=0.1")
        for member in members:
            member.kill()
            restore_and_start(member, members)
        succeeds(site.old, *command)
        assert accepts_writes(second)


def interrupt(site, number):
    """Sends a signal to a real vardctl while its --switch runs."""
    program = [sys.executable, "-m", "vard_http._vardctl", "--endpoints", url_of(site.old)]
    command = [*program, *site.command("echo switching", "sleep 600")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert "switching\n" in process.stdout
        assert "another vardctl" in fails(site.old, *site.command())
        process.send_signal(number)
        process.stdout.read()  # This ends only once `sleep` has been ended too.


def test_a_signal_undoes_it(site):
    interrupt(site, signal.SIGTERM)
    assert accepts_writes(site.old)
    assert not list(site.file.parent.iterdir())


def test_without_its_journal_a_fence_is_left_to_the_operator(site):
    interrupt(site, signal.SIGKILL)
    Journal(site.file).discard()
    assert "`vardctl alarm disarm`" in fails(site.old, *site.command())
    assert "both sides may accept writes" in fails(site.old, "alarm", "disarm")
    assert not accepts_writes(site.old)
    succeeds(site.old, "alarm", "disarm", "--yes")
    assert accepts_writes(site.old)


def test_a_hangup_after_the_switch_does_not_keep_etcd_fenced(site):
    program = [sys.executable, "-m", "vard_http._vardctl", "--endpoints", url_of(site.old)]
    command = [*program, *site.command(site.restore)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        assert any("waiting:" in line for line in process.stderr)
        process.stderr.close()
        process.send_signal(signal.SIGHUP)
        site.old.kill()
        site.etcd.spawn()
    assert accepts_writes(site.etcd)


def test_a_signal_does_not_undo_a_switch_that_may_still_take_effect(site):
    program = [sys.executable, "-m", "vard_http._vardctl", "--endpoints", url_of(site.old)]
    command = [*program, *site.command(site.restore)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        assert any("waiting:" in line for line in process.stderr)
        process.terminate()
        assert any("goes on" in line for line in process.stderr)
        process.kill()
    assert not accepts_writes(site.old)
    site.old.kill()
    site.etcd.spawn()
    subprocess.run(when_serving(site.etcd, "alarm list"), shell=True, check=True)
    without_journal = ("standby", "hand-back", f"{site.file}2", "--dry-run")
    assert "Do not disarm" in fails(site.etcd, *without_journal)
    succeeds(site.old, *site.command())


def test_a_journal_whose_fence_was_disarmed_cannot_harm_the_next_hand_back(site, tmp_path):
    interrupt(site, signal.SIGKILL)
    first = site.command()
    succeeds(site.old, "alarm", "disarm", "--yes")
    site.file = tmp_path / "second.db"
    assert "back.db is outdated" in fails(site.old, *site.command())
    site.file = site.etcd.directory / "second.db"
    interrupt(site, signal.SIGKILL)
    error = fails(site.old, *first)
    assert ("superseded" in error, "stop etcd" in error) == (True, False)


def test_a_move_that_was_abandoned_after_its_release_began_is_not_finished(site):
    interrupt(site, signal.SIGKILL)
    journal = Journal(site.file)
    journal.write(replace(journal.read(), step=Step.RELEASING))
    succeeds(site.old, "alarm", "disarm", "--yes")
    assert "was disarmed" in fails(site.old, *site.command())
    assert accepts_writes(site.old)


def test_an_etcd_that_was_disarmed_by_hand_may_be_kept(site):
    fails(site.old, *site.command(site.stop), "--wait=1")
    subprocess.run(site.restore, shell=True, check=True)
    site.etcd.spawn()
    subprocess.run(when_serving(site.etcd, "alarm disarm"), shell=True, check=True)
    written = post_v3(site.etcd, "kv/put", key="aw==")
    error = fails(site.old, *site.command())
    assert ("keep it" in error, "stop " in error) == (True, False)
    post_v3(site.etcd, "kv/compaction", revision=written["header"]["revision"])
    assert "cannot be compared" in fails(site.old, *site.command())


def test_an_etcd_on_another_directory_is_not_to_be_kept_at_any_revision(site):
    fails(site.old, *site.command(site.stop), "--wait=1")
    site.etcd.start()
    for _ in range(3):
        error = fails(site.old, *site.command())
        assert ("keep it" in error, "stop it" in error) == (False, True)
        etcdctl(site.etcd, "put", "other", "v")


def test_mistakes_are_found_before_the_fence(site):
    assert "--switch" in fails(site.old, "standby", "hand-back", str(site.file))
    site.file.write_text("precious")
    assert "exists" in fails(site.old, *site.command())
    site.etcd.start()
    assert "another cluster runs" in fails(site.old, *site.command())
    assert "not vard_http" in fails(site.etcd, *site.command())
    assert accepts_writes(site.old)
    assert site.file.read_text() == "precious"


def test_a_snapshot_that_outgrows_the_quota_is_found_before_the_fence(tmp_path):
    """etcd needs a page of 4 KiB for each of these values."""
    with (
        start_server(
            "vard", (*SOURCE_FLAGS, "--quota-backend-bytes=1000000", "--quota-mode=alarm")
        ) as old,
        closing(Site(old, tmp_path, same_address=False)) as site,
    ):
        for batch in range(3):
            keys = (to_base64(f"{batch}/{number}") for number in range(100))
            puts = [{"request_put": {"key": key, "value": to_base64("v" * 2100)}} for key in keys]
            assert "error" not in post_v3(old, "kv/txn", success=puts)
        for options in (["--dry-run"], ["--to-quota-bytes=1100000"], []):
            error = fails(old, *site.command(*site.switch), *options)
            needed = int(re.search(r"--quota-backend-bytes=(\d+)", error)[1])
            assert not list(tmp_path.iterdir())
        assert accepts_writes(old)

        def start(quota):
            return site.start.replace(" 2>", f" --quota-backend-bytes={quota} 2>")

        put = when_serving(site.etcd, "put rejected v || true")
        fails(old, *site.command(site.stop), f"--to-quota-bytes={needed}", "--wait=1")
        subprocess.run(f"{site.restore}; {start(1_000_000)}\n{put}", shell=True, check=True)
        assert "restore it again" in fails(old, *site.command(), "--wait=0.1")
        site.stop_etcd()
        shutil.rmtree(site.etcd.directory / "data")
        subprocess.run(f"{site.restore}; {start(needed)}", shell=True, check=True)
        succeeds(old, *site.command())
        assert accepts_writes(site.etcd)


@pytest.mark.parametrize("large_roles", [0, 3], ids=["one chunk of metadata", "several"])
def test_a_backup_from_under_the_fence_restores_without_it(site, large_roles, tmp_path):
    for name in map(str, range(large_roles)):
        post_v3(site.old, "auth/role/add", name=name)
        permission = {"key": to_base64("k" * 800_000)}
        assert "error" not in post_v3(site.old, "auth/role/grant", name=name, perm=permission)
    interrupt(site, signal.SIGKILL)
    run("backup", "--endpoint", url_of(site.old), tmp_path / "fenced.backup")
    for file in (tmp_path / "fenced.backup", site.file):
        with Server("vard") as restored:
            assert "alarm" not in run("restore", file, "--data-dir", restored.directory / "data")
            restored.start()
            assert accepts_writes(restored)


def test_a_rejected_write_stays_rejected_when_etcd_restarts(site):
    put = when_serving(site.etcd, "put rejected v || true")
    fails(site.old, *site.command(site.stop), "--wait=1")
    subprocess.run(site.restore, shell=True, check=True)
    site.etcd.spawn()
    subprocess.run(put, shell=True, check=True)
    succeeds(site.old, *site.command())
    site.etcd.kill()
    site.etcd.spawn()
    assert not etcdctl(site.etcd, "get", "rejected")
    assert not etcdctl(site.etcd, "get", "--prefix", "vard-hand-back")


def test_an_isolated_cluster_keeps_running_behind_its_fence(site):
    succeeds(site.old, *site.command(site.restore, site.start), "--source-isolated")
    assert site.old.alive
    assert (accepts_writes(site.old), accepts_writes(site.etcd)) == (False, True)


@pytest.mark.parametrize("later_writes", [0, 1])
def test_the_hashes_agree_after_a_compaction_at_a_deletion(site, later_writes):
    """Releases of etcd differ in whether they keep that deletion."""
    deleted = post_v3(site.old, "kv/deleterange", key="aw==")
    post_v3(site.old, "kv/compaction", revision=deleted["header"]["revision"])
    for _ in range(later_writes):
        assert accepts_writes(site.old)
    assert "handed back" in succeeds(site.old, *site.command(*site.switch))
