"""After a start on etcd's data, nobody gains access, and etcd's files neither serve nor leak."""

import itertools
import json
import shutil
import subprocess

import pytest

from loadtest.releases import last_source
from tests.e2e.migration.replacement import data_of, return_to_etcds_files, start_as, stopped_etcd
from tests.harness.clients import v2, v3
from tests.harness.servers.processes import Endpoint, start_server
from tests.harness.servers.repairs import vardctl, wait_for_log
from tests.harness.servers.transfers import AS_ROOT, enable_auth, import_keys
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.etcd

GUEST = "/v2/auth/roles/guest"
JSON_AS_ROOT = {**AS_ROOT, "Content-Type": "application/json"}
SECRET = "a secret that etcd has stored"
WRITES = {
    "v2": lambda server: v2.write(server, "_hidden", "new"),
    "v2 users": enable_auth,
    "v3": lambda server: v3.put(server, "key", "new"),
    "lease": lambda server: v3.post_v3(server, "lease/grant", TTL="9000"),
    "v3 users": v3.add_users,
    "members": lambda server: v3.post_v3(
        server,
        "cluster/member/update",
        ID=str(int(server.endpoint.member_id, 16)),
        peerURLs=[server.endpoint.peer_url],
    ),
}


@pytest.mark.parametrize(
    "write", [pytest.param(name, marks=[pytest.mark.ci] * (name == "v2")) for name in WRITES]
)
def test_the_first_write_stops_etcd_until_its_files_are_put_back(write):
    with stopped_etcd() as server:
        start_as("vard", server)
        assert (v2.value_of(server, "key", quorum=True), v3.get(server, "key")) == ("old", "old")
        start_as("vard", server)
        assert (data_of(server) / "member").is_dir()
        WRITES[write](server)
        assert (data_of(server) / "member").is_file()
        server.kill()
        server.kind = "etcd"
        server.spawn()
        assert server.wait_end() != 0
        start_as("vard", server)
        server.terminate()
        return_to_etcds_files(server)
        start_as("etcd", server)
        assert v3.get(server, "key") == "old"


@pytest.mark.ci
def test_a_login_and_a_compaction_leave_etcds_files_in_place():
    with start_server("etcd", ["--bcrypt-cost=4"]) as server:
        revision = [v3.put(server, "a", value) for value in ("first", "second")][-1]
        v3.enable_auth(server)
        server.kill()
        start_as("vard", server)
        token = v3.log_in(server, "root")
        assert "error" not in v3.post_v3(server, "kv/compaction", token=token, revision=revision)
        for _ in range(2):
            start_as("vard", server)
            assert (data_of(server) / "member").is_dir()
        v3.put(server, "a", "third", token=v3.log_in(server, "u"))
        wait_for_log(server, "etcd's files are outdated now")


@pytest.mark.parametrize("write", ["v3", "lease", "v3 users"])
@pytest.mark.parametrize("importer", ["last release", "this release"])
def test_a_write_under_the_last_release_counts_after_the_upgrade(importer, write):
    with stopped_etcd() as server:
        if importer == "this release":
            start_as("vard", server)
        server.source = last_source()
        start_as("vard", server)
        WRITES[write](server)
        server.source = None
        start_as("vard", server)
        wait_for_log(server, "etcd's files are outdated now")


@pytest.mark.parametrize("write", ["v2", "lease"])
def test_a_move_that_was_interrupted_is_finished(write):
    with stopped_etcd() as server:
        start_as("vard", server)
        WRITES[write](server)
        server.terminate()
        (data_of(server) / "member").unlink()
        server.start()
        wait_until((data_of(server) / "member").is_file, "the file that stops etcd is back")


@pytest.mark.parametrize("rejoins", [pytest.param("false", marks=pytest.mark.ci), "true"])
def test_no_empty_store_is_founded_beside_etcds_old_files(rejoins):
    with stopped_etcd() as server:
        server.extra_flags += (f"--auto-rejoin={rejoins}",)
        start_as("vard", server)
        v2.write(server, "key", "new")
        server.terminate()
        data = data_of(server)
        for path in data.glob("vard.db*"):
            path.unlink()
        server.spawn()
        remedy = f"rm -f {data}/member && mv {data}/member.before-vard {data}/member"
        wait_for_log(server, remedy)
        server.kill()
        assert not (data / "vard.db").exists()
        subprocess.run(remedy, shell=True, check=True)
        server.start()
        assert v2.value_of(server, "key") == "old"


def files_with_secret(*directories):
    paths = (path for directory in directories for path in directory.rglob("*") if path.is_file())
    return [path for path in paths if SECRET.encode() in path.read_bytes()]


def purge(server, *flags):
    with vardctl(server, "history", "purge", "/", "--yes", *flags) as process:
        process.communicate()
    return process.returncode


def store_and_overwrite_the_secret(server):
    for value in (SECRET, "new"):
        v2.write(server, "secret", value)
        revision = v3.put(server, "/secret", value)
    v3.post_v3(server, "kv/compaction", revision=revision, physical=True)
    server.terminate()


@pytest.mark.parametrize("log", [pytest.param("inside", marks=pytest.mark.ci), "flag", "link"])
def test_a_purge_erases_etcds_files_and_the_last_release_starts_on_the_result(log, tmp_path):
    with start_server("etcd", [f"--wal-dir={tmp_path / 'wal'}"] * (log == "flag")) as server:
        store_and_overwrite_the_secret(server)
        if log == "link":
            shutil.move(data_of(server) / "member/wal", tmp_path / "wal")
            (data_of(server) / "member/wal").symlink_to(tmp_path / "wal")
        start_as("vard", server)
        assert purge(server) == 0
        assert files_with_secret(data_of(server), tmp_path) == []
        for source in (None, last_source()):
            server.source = source
            server.restart()
            assert v3.get(server, "/secret") == "new"


def test_a_rollback_needs_no_wal_dir_that_has_moved_with_etcds_files():
    with stopped_etcd() as server:
        server.extra_flags = (f"--wal-dir={data_of(server) / 'member/wal'}",)
        start_as("vard", server)
        v2.write(server, "key", "new")
        start_as("vard", server)
        server.source = last_source()
        server.extra_flags = ()
        server.restart()
        assert v2.value_of(server, "key") == "new"


def test_a_purge_fails_while_it_cannot_find_etcds_log(tmp_path):
    with start_server("etcd", [f"--wal-dir={tmp_path / 'wal'}"]) as server:
        store_and_overwrite_the_secret(server)
        start_as("vard", server)
        v2.write(server, "key", "new")
        server.extra_flags = ()
        start_as("vard", server)
        assert purge(server, "--wait=2") != 0
        assert "which is no longer set" in server.log()
        for directory in (tmp_path / "wal", data_of(server) / "member.before-vard"):
            shutil.rmtree(directory)
        wait_for_log(server, "purged history is erased")


def revoke_from_guest(server, operation):
    if operation:
        change = json.dumps({"role": "guest", "revoke": {"kv": {operation: ["/*"]}}}).encode()
        with server.connect() as connection:
            assert connection.request("PUT", GUEST, JSON_AS_ROOT, change).status == 200


@pytest.mark.parametrize("revoked", ["", pytest.param("write", marks=pytest.mark.ci), "read"])
def test_etcds_default_guest_has_no_rights_beside_v3s_users(revoked):
    with start_server("etcd", ["--bcrypt-cost=4"]) as server:
        v2.write(server, "key", "old")
        enable_auth(server)
        revoke_from_guest(server, revoked)
        v3.add_users(server)
        v3.post_v3(server, "auth/user/changepw", name="root", password="secret")
        v3.post_v3(server, "auth/enable")
        start_as("vard", server)
        wait_for_log(server, "set --unauthenticated-api=v2")
        with server.connect() as connection:
            assert v2.put(connection, "key", "new").status == 401
        for target in ("/v2/keys/key", "/v2/keys/key?wait=true&waitIndex=1"):
            assert v2.get(server, target).status == 401
            assert v2.get(server, target, AS_ROOT).status == 200
        with start_server("vard", ["--bcrypt-cost=4"]) as target:
            enable_auth(target)  # Without v3's users, the same guest has its rights here.
            revoke_from_guest(target, revoked)
            users = ("--from-user=root:secret", "--to-user=root:secret")
            assert "the v2 keys were not copied" in import_keys(server, target, *users, status=1)
        server.extra_flags += ("--unauthenticated-api=v2",)
        server.restart()
        with server.connect() as connection:
            assert (v2.put(connection, "key", "new").status == 200) == (revoked != "write")
        assert (v2.get(server, "/v2/keys/key").status == 200) == (revoked != "read")


@pytest.mark.ci
def test_no_pattern_for_all_keys_gives_the_guest_a_right_beside_v3s_users():
    flags = ["--bcrypt-cost=4", "--unauthenticated-api=v3"]  # v3 gets its users last.
    with start_server("vard", flags) as server, server.connect() as connection:
        v2.write(server, "key", "old")
        enable_auth(server)
        v3.enable_auth(server)
        for read, write in itertools.product([[], ["/*"], ["*"]], repeat=2):
            keys = {"read": [*read, "/open/*"], "write": [*write, "/open/*"]}
            role = json.dumps({"role": "guest", "permissions": {"kv": keys}}).encode()
            assert connection.request("DELETE", GUEST, JSON_AS_ROOT).status == 200
            assert connection.request("PUT", GUEST, JSON_AS_ROOT, role).status == 201
            assert v2.get(server, "/v2/keys/key").status == 401, keys
            assert v2.put(connection, "key", "new").status == 401, keys
            assert v2.put(connection, "open/key", "new").status in (200, 201), keys
            assert v2.get(server, "/v2/keys/open/key").status == 200, keys


@pytest.mark.parametrize("remedy", ["--enable-v2=false", "--unauthenticated-api=v3"])
def test_v2s_users_close_v3_only_while_v2_is_served(remedy):
    with start_server("etcd", ["--bcrypt-cost=4"]) as server:
        v3.put(server, "key", "old")
        enable_auth(server)
        start_as("vard", server)
        wait_for_log(server, "etcd left v3 open")
        assert remedy in server.log()
        assert "error" in v3.post_v3(server, "kv/range", key=v3.to_base64("key"))
        server.extra_flags += (remedy,)
        server.restart()
        assert v3.get(server, "key") == "old"
        assert server.log().count("etcd left v3 open") == 1
        assert v2.get(server, "/vard/backup").status == 401


@pytest.mark.ci
def test_no_new_member_gets_the_data_of_a_switched_off_v2_without_its_root():
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        v2.write(server, "key", SECRET)
        enable_auth(server)
        server.extra_flags += ("--enable-v2=false",)
        server.restart()
        endpoint = Endpoint("new")
        urls = [endpoint.peer_url]

        def add(token=""):
            return v3.post_v3(
                server, "cluster/member/add", token=token, peerURLs=urls, isLearner=True
            )

        assert "v2's root" in add()["error"]
        own_id = str(int(server.endpoint.member_id, 16))
        moved = v3.post_v3(server, "cluster/member/update", ID=own_id, peerURLs=urls)
        assert "v2's root" in moved["error"]
        v3.enable_auth(server)  # Anybody can do this, because v3 is open.
        token = v3.log_in(server, "root")
        assert "v2's root" in add(token)["error"]
        v3.post_v3(server, "auth/user/changepw", token=token, name="root", password="secret")
        login = v3.post_v3(server, "auth/authenticate", name="root", password="secret")
        assert "error" not in add(login["token"])
        endpoint.release()
