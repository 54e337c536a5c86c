"""A restore keeps both APIs' data and protection, and takes neither counter back."""

import json

import pytest

from tests.harness.clients import v3
from tests.harness.clients.etcd_tools import etcdctl, restore_snapshot
from tests.harness.clients.v2 import get, value_of, write
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.transfers import AS_ROOT, cluster_created_by, enable_auth, only, run
from tests.harness.waiting import wait_until
from vard_http._backup.etcd.snapshot_file import read_snapshot_file
from vard_http._backup.locations.times import format_stamp
from vard_http._backup.stopped_member import read_member
from vard_http.client.v3 import Client
from vard_http.embed import Server as EmbeddedServer

pytestmark = pytest.mark.ci

BILLION = 10**9


def index_of_write(server):
    with server.connect() as connection:
        response = connection.request("PUT", "/v2/keys/token?value=1", {})
    return json.loads(response.body)["node"]["modifiedIndex"]


def save_snapshot(server, file, *login):
    etcdctl("--endpoints", server.endpoint.client_url, *login, "snapshot", "save", file)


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
            run("restore", backup, "--config-file", tmp_path / "member.yaml")
        cluster.start()
        for server in cluster.servers:
            assert (value_of(server, "_hidden"), v3.get(server, "key")) == ("kept", "kept")
            for index in (lost_index - 20, lost_index + 1):
                resumed = get(server, f"/v2/keys/token?wait=true&waitIndex={index}")
                assert json.loads(resumed.body)["errorCode"] == 401
        assert index_of_write(server) > BILLION
        assert v3.put(server, "key", "new") == revision + BILLION + 1
    finally:
        cluster.close()


def run_until_backed_up(data_dir, location):
    """Returns the revision of a write by a member that takes a scheduled backup."""
    before = set(location.glob("*.backup"))
    with EmbeddedServer(data_dir=data_dir, backup_dir=str(location)) as server:
        wait_until(lambda: set(location.glob("*.backup")) - before, "the member has a backup")
        with Client(server.endpoint) as client:
            client.put("token", "used")
            return client.get("token").revision


@pytest.fixture
def restored_once(tmp_path):
    """Returns a file, the location of the cluster that was restored from it, and its revision."""
    with start_server("vard") as old:
        v3.put(old, "key", "kept")
        run("backup", "--endpoints", old.endpoint.client_url, tmp_path / "file")
    run("restore", tmp_path / "file", "--data-dir", tmp_path / "first")
    location = tmp_path / "backups"
    return tmp_path / "file", location, run_until_backed_up(tmp_path / "first", location)


def member_options(directory, location, size):
    members = ",".join(f"n{number}=http://localhost:{number}" for number in range(1, size + 1))
    settings = {
        "name": "n1",
        "data-dir": str(directory / "second"),
        "initial-advertise-peer-urls": "http://localhost:1",
        "initial-cluster": members,
        "backup-dir": str(location),
    }
    (directory / "member.yaml").write_text(json.dumps(settings))
    return "--config-file", directory / "member.yaml"


@pytest.mark.parametrize("size", [1, 3])
def test_a_file_that_is_restored_twice_reuses_no_counter(restored_once, size, tmp_path):
    file, location, used = restored_once
    restore = ("restore", file, *member_options(tmp_path, location, size))
    if size > 1:
        restore += tuple(run(*restore, status=1).partition("give ")[2].split()[:2])
    run(*restore)
    second = read_member(tmp_path / "second")
    assert min(second.revision, second.store.index) > used + BILLION // 2


def test_a_relative_backup_dir_is_not_searched_in_another_folder(
    restored_once, tmp_path, monkeypatch
):
    file, location, used = restored_once
    restore = ("restore", file, *member_options(tmp_path, location.name, 1))
    assert "is relative" in run(*restore, status=1)
    monkeypatch.chdir(tmp_path)
    run(*restore)
    assert read_member(tmp_path / "second").revision > used + BILLION // 2


def test_an_unreadable_backup_of_a_later_cluster_needs_an_explicit_bump(restored_once, tmp_path):
    file, location, _ = restored_once
    (later,) = location.glob("*.backup")
    later.write_bytes(b"damaged")
    file = file.rename(location / f"manual-{format_stamp(1)}.backup")
    restore = ("restore", file, "--data-dir", tmp_path / "second")
    assert later.name in run(*restore, status=1)
    assert later.name in run(*restore, "--bump-revision", 2 * BILLION)


def test_an_unreadable_backup_of_the_same_cluster_is_no_obstacle(tmp_path):
    location = tmp_path / "backups"
    with EmbeddedServer(data_dir=tmp_path / "first") as server:
        run("backup", "--endpoints", server.endpoint, tmp_path / "file")
    run_until_backed_up(tmp_path / "first", location)
    (later,) = location.glob("*.backup")
    later.write_bytes(b"damaged")
    run("restore", tmp_path / "file", *member_options(tmp_path, location, 3))


def test_a_relative_directory_is_not_restored_in_another_folder(tmp_path):
    (tmp_path / "member.yaml").write_text("data-dir: data\n")
    assert "is relative" in run(
        "restore", "none", f"--config-file={tmp_path}/member.yaml", status=1
    )


def test_the_counters_rise_above_a_location_in_which_only_v2_is_ahead(tmp_path):
    with start_server("vard") as server:
        for _ in range(2):
            run("backup", "--endpoints", server.endpoint.client_url, tmp_path)
            index = max(index_of_write(server) for _ in range(30))
    restore = ("restore", min(tmp_path.iterdir()), "--data-dir", tmp_path / "data")
    restore += ("--initial-cluster=default=http://localhost:1,other=http://localhost:2",)
    advice = run(*restore, "--bump-revision=10", status=1)
    assert "has a backup of v2 index" in advice
    run(*restore, *advice.partition("give ")[2].split()[:2])
    assert read_member(tmp_path / "data").store.index > index - 30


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
        save_snapshot(server, file)
    assert b"confidential" not in file.read_bytes()
    restore = ("restore", file, "--data-dir", tmp_path / "data")
    assert "give --discard-v2" in run(*restore, status=1)
    run(*restore, "--discard-v2")


@pytest.mark.etcd
def test_a_snapshot_has_v2s_data_only_for_a_login_that_is_root_in_both_apis(tmp_path):
    file = tmp_path / "saved.db"

    def has_v2_data(login):
        save_snapshot(server, file, f"--user={login}")
        return b"confidential" in file.read_bytes()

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
        assert "leaves out v2's data" in server.log()
    assert "give --discard-v2" in run("restore", file, "--data-dir", tmp_path / "data", status=1)
