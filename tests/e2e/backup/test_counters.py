"""A restore keeps both APIs' data and protection, and takes neither counter back."""

import json
import re
import shlex
import subprocess
import time
from base64 import b64decode

import pytest

from loadtest.releases import last_source
from tests.harness.clients import v3
from tests.harness.clients.etcd_tools import etcdctl, restore_snapshot
from tests.harness.clients.v2 import get, value_of, write
from tests.harness.clients.vardctl import run as run_vardctl
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.transfers import AS_ROOT, cluster_created_by, enable_auth, only, run
from vard_http._backup.etcd.snapshot_file import read_snapshot_file
from vard_http._backup.stopped_member import read_member
from vard_http._statemachine.bump import clock_counter

pytestmark = pytest.mark.ci

BILLION = 10**9
ALONE = "default=http://localhost:2380"


def index_of_write(server):
    with server.connect() as connection:
        response = connection.request("PUT", "/v2/keys/token?value=1", {})
    return json.loads(response.body)["node"]["modifiedIndex"]


def save_snapshot(server, file, *login):
    etcdctl("--endpoints", server.endpoint.client_url, *login, "snapshot", "save", file)


def refusal_of_snapshot(server, file, *login):
    """Returns etcdctl's error, or "" if it has saved a snapshot."""
    file.unlink(missing_ok=True)
    command = ["etcdctl", "--endpoints", server.endpoint.client_url, *login, "snapshot", "save"]
    result = subprocess.run([*command, file], capture_output=True, text=True, check=False)
    assert file.exists() == (result.returncode == 0)
    return result.stderr if result.returncode else ""


def snapshot_for_a_standby(server):
    with server.connect() as connection:
        headers = {"User-Agent": "vard-http/0.14.0"}
        lines = connection.request("POST", "/v3/maintenance/snapshot", headers, b"{}").body
    return b"".join(b64decode(json.loads(line)["result"]["blob"]) for line in lines.splitlines())


def test_one_command_on_each_machine_restores_with_higher_counters(tmp_path):
    backup = tmp_path / "backup"
    with start_server("vard") as old:
        write(old, "_hidden", "kept")
        revision = v3.put(old, "key", "kept")
        run("backup", "--endpoints", old.endpoint.client_url, backup)
        lost_index = max(index_of_write(old) for _ in range(20))
    cluster = Cluster("vard", 2, [])
    try:
        for server in cluster.servers:
            settings = {
                "name": server.endpoint.name,
                "data-dir": str(server.directory / "data"),
                "initial-advertise-peer-urls": server.endpoint.peer_url,
                "initial-cluster": cluster.initial_cluster,
            }
            (tmp_path / "member.yaml").write_text(json.dumps(settings))
            members = ("--initial-cluster", cluster.initial_cluster)
            run("restore", backup, "--config-file", tmp_path / "member.yaml", *members)
        cluster.start()
        for server in cluster.servers:
            assert (value_of(server, "_hidden"), v3.get(server, "key")) == ("kept", "kept")
            for index in (lost_index - 20, lost_index + 1):
                resumed = get(server, f"/v2/keys/token?wait=true&waitIndex={index}")
                assert json.loads(resumed.body)["errorCode"] == 401
        assert index_of_write(server) > BILLION
        assert v3.put(server, "key", "new") > revision + BILLION
    finally:
        cluster.close()


def test_no_restore_gives_out_a_counter_again(tmp_path):
    """The second restores the same file, and the third and the fourth a restored cluster's."""
    with start_server("vard") as old:
        used = max(index_of_write(old), v3.put(old, "key", "kept"))
        run("backup", "--endpoints", old.endpoint.client_url, tmp_path / "0")
    for number, restored in enumerate((0, 0, 1, 1, 0), 1):
        with Server("vard") as server:
            run("restore", tmp_path / str(restored), "--data-dir", server.directory / "data")
            server.start()
            counters = index_of_write(server), v3.put(server, "token", "used")
            assert min(counters) > used
            used = max(counters)
            run("backup", "--endpoints", server.endpoint.client_url, tmp_path / str(number))
            if number == 1:
                server.restart()
                assert v3.put(server, "token", "after a restart") == counters[1] + 1


@pytest.mark.slow
def test_counters_from_the_clock_rise_even_if_the_last_release_starts_on_the_restore(tmp_path):
    with start_server("vard") as old:
        hours_ago = clock_counter(time.time_ns() - 6 * 3600 * BILLION)
        run("backup", "--endpoints", old.endpoint.client_url, tmp_path / "first")
    with Server("vard") as restored, Server("vard") as again:
        restored.source = again.source = last_source()
        data = ("--data-dir", restored.directory / "data")
        run("restore", tmp_path / "first", *data, f"--bump-revision={hours_ago}")
        restored.start()
        used = max(index_of_write(restored), v3.put(restored, "key", "kept"))
        run("backup", "--endpoints", restored.endpoint.client_url, tmp_path / "second")
        run("restore", tmp_path / "second", "--data-dir", again.directory / "data")
        again.start()
        assert min(index_of_write(again), v3.put(again, "key", "new")) > used + BILLION // 2


def test_a_relative_directory_is_never_guessed(tmp_path, monkeypatch):
    with start_server("vard") as old:
        run("backup", "--endpoints", old.endpoint.client_url, tmp_path / "backup")
    (tmp_path / "member.yaml").write_text("data-dir: data\n")
    monkeypatch.chdir(tmp_path)
    restore = ("restore", "backup", "--config-file=member.yaml", f"--initial-cluster={ALONE}")
    assert "add --data-dir" in run(*restore, status=1)
    assert not (tmp_path / "data").exists()
    run(*restore, "--data-dir=service/data")
    assert read_member(tmp_path / "service/data").revision > BILLION


@pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def test_a_file_that_lists_other_members_than_the_backup_is_not_followed(kind, tmp_path):
    with running_cluster(kind, 2) as old:
        run_vardctl(old.leader(), "backup", str(tmp_path / "backup"))
    first = old.servers[0].endpoint
    settings = {"name": first.name, "initial-advertise-peer-urls": first.peer_url}
    restore = ("restore", tmp_path / "backup", "--config-file", tmp_path / "member.yaml")
    before_it_grew = f"{first.name}={first.peer_url}"
    before_a_removal = f"{old.initial_cluster},removed=http://localhost:1"
    for number, listed in enumerate((before_it_grew, before_a_removal)):
        settings |= {"initial-cluster": listed, "data-dir": str(tmp_path / str(number))}
        (tmp_path / "member.yaml").write_text(json.dumps(settings))
        advised = re.search(r"(--initial-cluster=\S+)\. Add", run(*restore, status=1))[1]
        assert shlex.split(advised) == [f"--initial-cluster={old.initial_cluster}"]
        assert "one of 2" in run(*restore, *shlex.split(advised))
    settings |= {"initial-cluster": old.initial_cluster, "data-dir": str(tmp_path / "same")}
    (tmp_path / "member.yaml").write_text(json.dumps(settings))
    assert "other members" not in run(*restore)


@pytest.mark.etcd
def test_a_snapshot_has_v2s_keys_and_users_but_etcd_does_not_pass_them_on(tmp_path):
    file = tmp_path / "saved.db"
    with start_server("vard") as server:
        write(server, "_hidden/key", "x" * 100_000)
        v3.put(server, "key", "v3")
        enable_auth(server)
        save_snapshot(server, file, "--user=root:secret")
    with cluster_created_by(1, "restore", file) as new, only(new).connect() as connection:
        assert connection.request("GET", "/v2/auth/users", {}).status == 401
        assert b"x" * 100_000 in connection.request("GET", "/v2/keys/_hidden/key", AS_ROOT).body
    with Server("vard") as member:
        restore_snapshot(file, member.directory / "data")
        member.extra_flags = ("--initial-advertise-peer-urls=http://localhost:2380",)
        member.extra_flags += ("--initial-cluster=default=http://localhost:2380",)
        member.start()
        assert get(member, "/v2/auth/users").status == 401
        assert get(member, "/v2/keys/_hidden/key").status == 200
    with Server("etcd") as etcd:
        restore_snapshot(file, etcd.directory / "data")
        etcd.start()
        assert v3.get(etcd, "key") == "v3"
        save_snapshot(etcd, tmp_path / "later.db")
        etcd.terminate()
        run("import", "--data-dir", etcd.directory / "data", "--into", tmp_path / "imported")
        assert not read_member(tmp_path / "imported").store.peek(b"/1/_hidden")
        for later in (tmp_path / "later.db", etcd.directory / "data/member/snap/db"):
            content = read_snapshot_file(later, tmp_path, skip_hash_check=True)
            assert content.store.index == 0
    restore_snapshot(tmp_path / "later.db", tmp_path / "again")
    run("import", "--data-dir", tmp_path / "again", "--into", tmp_path / "imported-again")
    assert not read_member(tmp_path / "imported-again").store.peek(b"/1/_hidden")


@pytest.mark.etcd
def test_an_open_v3_api_does_not_give_away_protected_v2_data(tmp_path):
    file = tmp_path / "saved.db"
    with start_server("vard", ["--unauthenticated-api=v3"]) as server:
        write(server, "key", "confidential")
        enable_auth(server)
        assert "v2's root" in refusal_of_snapshot(server, file)
        file.write_bytes(snapshot_for_a_standby(server))
    assert b"confidential" not in file.read_bytes()
    restore = ("restore", file, "--data-dir", tmp_path / "data")
    assert "give --discard-v2" in run(*restore, status=1)
    run(*restore, "--discard-v2")


@pytest.mark.etcd
def test_the_data_of_a_switched_off_v2_still_needs_its_root(tmp_path):
    file = tmp_path / "saved.db"
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        write(server, "key", "confidential")
        enable_auth(server)
        server.extra_flags += ("--enable-v2=false",)
        server.restart()
        assert "v2's root" in refusal_of_snapshot(server, file)
        v3.enable_auth(server)  # Anybody can do this, because v3 is open.
        as_v3_root = {"Authorization": v3.log_in(server, "root")}
        assert get(server, "/vard/backup", as_v3_root).status == 401
        assert "v2's root" in refusal_of_snapshot(server, file, "--user=root:root")
        token = as_v3_root["Authorization"]
        v3.post_v3(server, "auth/user/changepw", token=token, name="root", password="secret")
        save_snapshot(server, file, "--user=root:secret")
        assert b"confidential" in file.read_bytes()


@pytest.mark.etcd
def test_a_snapshot_has_v2s_data_only_for_a_login_that_is_root_in_both_apis(tmp_path):
    file = tmp_path / "saved.db"

    def has_v2_data(login):
        if refusal := refusal_of_snapshot(server, file, f"--user={login}"):
            assert "v2's root" in refusal
        else:
            assert b"confidential" in file.read_bytes()
        return not refusal

    def as_root(password, *command):
        etcdctl("--endpoints", server.endpoint.client_url, f"--user=root:{password}", *command)

    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        write(server, "key", "confidential")
        v3.post_v3(server, "auth/user/add", name="root", password="secret")
        v3.post_v3(server, "auth/user/grant", user="root", role="root")
        v3.post_v3(server, "auth/enable")
        assert has_v2_data("root:secret")  # v2 has no root of its own yet.
        with server.connect() as connection:
            headers = AS_ROOT | {"Content-Type": "application/json"}
            user = b'{"user":"root","password":"secret"}'
            assert connection.request("PUT", "/v2/auth/users/root", headers, user).status == 201
            assert connection.request("PUT", "/v2/auth/enable", headers, b"").status == 200
        assert has_v2_data("root:secret")
        as_root("secret", "user", "add", "eve:secret")
        as_root("secret", "user", "grant-role", "eve", "root")
        assert not has_v2_data("eve:secret")
        token = v3.post_v3(server, "auth/authenticate", name="eve", password="secret")["token"]
        v3.post_v3(server, "auth/user/changepw", token=token, name="root", password="stolen")
        assert not has_v2_data("root:stolen")
