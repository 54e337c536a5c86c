"""Tests that import data from running and stopped etcd servers, and export it back to them."""

import json
from pathlib import Path

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import get, value_of, wait_converged, write
from tests.harness.clients.v3 import add_users, log_in, post_v3, put, to_base64
from tests.harness.clients.v3 import get as get_v3
from tests.harness.samples.backup_content import files
from tests.harness.samples.etcd_content import (
    Observed,
    change_members,
    observe,
    populate,
    wait_applied,
    without_ttl,
)
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.gateway import running_gateways
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.servers.transfers import (
    AS_ROOT,
    cluster_created_by,
    data_dirs,
    enable_auth,
    import_keys,
    only,
    run,
    tree,
)
from tests.harness.waiting import wait_until
from vard_http._backup.stopped_member import read_member

pytestmark = pytest.mark.etcd


def assert_same_content(server: Server, expected: Observed, added: int) -> None:
    """Asserts that the server serves what etcd did. Its bootstrap used `added` more indexes."""
    actual = observe(server)
    assert actual.index == expected.index + added
    for mine, theirs in ((actual.tree, expected.tree), (actual.hidden, expected.hidden)):
        assert without_ttl(mine) == without_ttl(theirs)
    assert (json.loads(actual.users), json.loads(actual.roles)) == (
        json.loads(expected.users),
        json.loads(expected.roles),
    )
    for since, event in expected.events.items():
        assert without_ttl(actual.events[since]) == without_ttl(event), since


@pytest.mark.parametrize(("snapshot_count", "end"), [(12, "kill"), (100_000, "terminate")])
def test_a_stopped_etcd_is_imported_from_its_data_directory(snapshot_count: int, end: str) -> None:
    with start_server("etcd", [f"--snapshot-count={snapshot_count}"]) as etcd:
        populate(etcd)
        expected = observe(etcd)
        data_dir = etcd.directory / "data"
        getattr(etcd, end)()
        before = files(data_dir)
        with cluster_created_by(1, "import", "--data-dir", data_dir) as new:
            assert_same_content(only(new), expected, added=2)
        assert files(data_dir) == before
        etcd.start()
        assert value_of(etcd, "once") == "2"


def test_a_member_of_three_becomes_a_cluster_of_three() -> None:
    flags = [STABLE_LEADER, "--snapshot-count=30", "--strict-reconfig-check=false"]
    with running_cluster("etcd", 3, flags) as old:
        populate(old.servers[0])
        change_members(old.servers[0])
        wait_applied(old)
        follower = old.followers()[0]
        expected = observe(follower)
        for server in old.servers:
            server.terminate()
        with cluster_created_by(3, "import", *data_dirs(old.servers)) as new:
            wait_converged(new.servers)
            assert_same_content(new.servers[2], expected, added=4)


def test_a_restarted_etcd_with_logs_from_several_terms_is_read() -> None:
    with start_server("etcd", ["--snapshot-count=10"]) as etcd:
        for number in range(4):
            write(etcd, f"round/{number}", "x", ttl=10_000)
            write(etcd, f"_hidden/{number}", "x")
            etcd.restart()
        expected = observe(etcd)
        etcd.kill()
        with cluster_created_by(1, "import", "--data-dir", etcd.directory / "data") as new:
            assert_same_content(only(new), expected, added=2)


def test_v2_passwords_still_work_after_an_import() -> None:
    with start_server("etcd") as etcd:
        enable_auth(etcd)
        etcd.kill()
        with (
            cluster_created_by(1, "import", "--data-dir", etcd.directory / "data") as new,
            only(new).connect() as connection,
        ):
            assert connection.request("GET", "/v2/auth/roles", {}).status == 401
            assert connection.request("GET", "/v2/auth/roles", AS_ROOT).status == 200


def test_the_data_directory_of_a_running_etcd_is_rejected(tmp_path: Path) -> None:
    with start_server("etcd") as etcd:
        write(etcd, "k", "1")
        directories = ("--data-dir", etcd.directory / "data", "--into", tmp_path / "new")
        assert "is in use: stop its etcd first" in run("import", *directories, status=1)
        assert not list(tmp_path.iterdir())
        write(etcd, "k", "2")


def test_an_etcd_without_keys_is_rejected(tmp_path: Path) -> None:
    with start_server("etcd") as etcd:
        etcd.kill()
        directories = ("--data-dir", etcd.directory / "data", "--into", tmp_path / "new")
        assert "holds no keys" in run("import", *directories, status=1)
    assert not list(tmp_path.iterdir())


@pytest.mark.smoke
def test_a_running_etcd_is_imported_over_http() -> None:
    with start_server("etcd") as etcd, start_server("vard") as target:
        populate(etcd, 1)
        output = import_keys(etcd, target, status=1)
        assert tree(target) == tree(etcd)
        assert get(target, "/v2/keys/_hidden/key").status == 200
        assert "1 node has U+FFFD" in output
        import_keys(etcd, target, "--leave-out=bytes")


def test_imported_keys_are_exported_back_to_etcd_with_later_changes() -> None:
    with start_server("etcd") as etcd, start_server("vard") as vard:
        write(etcd, "app/old", "1")
        write(etcd, "app/changed", "1")
        import_keys(etcd, vard)
        write(vard, "app/changed", "2")
        write(vard, "app/new", "3", ttl=600)
        rejected = import_keys(vard, etcd, status=1)
        assert "1 node is different" in rejected
        assert "/app/changed" in rejected
        import_keys(vard, etcd, "--overwrite")
        assert tree(etcd) == tree(vard)


def test_v3_keys_are_imported_with_their_leases_and_exported_back() -> None:
    """The source has the v2 API disabled, so only v3 data is copied."""
    with start_server("etcd") as etcd, start_server("vard") as vard:
        etcd.extra_flags = ("--enable-v2=false",)
        etcd.kill()
        etcd.spawn()
        ready = "ready to serve client requests"
        wait_until(lambda: etcd.log().count(ready) == 2, "etcd serves without v2")
        post_v3(etcd, "lease/grant", ID="7", TTL="600")
        for number in range(250):
            put(etcd, f"k{number}", "v" * number)
        put(etcd, "leased", "1", lease="7")
        output = import_keys(etcd, vard)
        assert "serve the v2 API only with --enable-v2" in output
        assert "has all 251 keys" in output
        assert post_v3(vard, "kv/lease/timetolive", ID="7", keys=True)["keys"] == [
            to_base64("leased")
        ]
        put(vard, "k7", "changed")
        assert "1 key is different" in import_keys(etcd, vard, status=1)
        put(vard, "new", "1")
        import_keys(vard, etcd, "--overwrite")
        assert get_v3(etcd, "k7") == "changed"
        assert get_v3(etcd, "new") == "1"


def test_data_of_an_api_that_one_side_lacks_is_skipped_with_status_1() -> None:
    """A gateway has no v3 API, and its upstream etcd has no v2 API."""
    with start_server("etcd") as etcd, running_gateways("etcd") as (upstream, (gateway,)):
        write(etcd, "old", "2")
        import_keys(etcd, gateway)
        put(etcd, "new", "3")
        output = import_keys(etcd, gateway, status=1)
        assert f"the v3 data of {etcd.endpoint.client_url} was left out" in output
        assert value_of(gateway, "old") == "2"
        output = import_keys(etcd, upstream, status=1)
        assert "v2's keys were left out" in output
        assert get_v3(upstream, "new") == "3"


def test_v3_keys_are_imported_from_an_etcd_with_an_empty_v2_store() -> None:
    with start_server("etcd") as etcd, start_server("vard") as vard:
        put(etcd, "only", "1")
        assert "has the only key that the v3 API of" in import_keys(etcd, vard)
        assert get_v3(vard, "only") == "1"


def test_v3_users_are_imported_with_their_passwords() -> None:
    with start_server("etcd") as etcd, start_server("vard") as vard:
        v3.enable_auth(etcd)
        root = log_in(etcd, "root")
        post_v3(etcd, "auth/user/add", token=root, name="named", options={"no_password": True})
        for bounds in (
            {"key": to_base64("b")},
            {"key": to_base64("b"), "range_end": to_base64("c")},
        ):
            permission = {**bounds, "permType": "WRITE"}
            post_v3(etcd, "auth/role/grant", token=root, name="r", perm=permission)
        for _ in range(2):
            output = import_keys(etcd, vard, "--from-user", "root:root")
            assert "has all 5 users and roles" in output
        paths = [("user/list", {}), ("user/get", {"name": "u"}), ("role/get", {"role": "r"})]
        for path, message in paths:
            source_result, target_result = (
                {
                    **post_v3(server, f"auth/{path}", token=log_in(server, "root"), **message),
                    "header": 0,
                }
                for server in (etcd, vard)
            )
            assert source_result == target_result
        assert "error" not in post_v3(vard, "kv/put", token=log_in(vard, "u"), key=to_base64("a"))
        assert "user name is empty" in post_v3(vard, "kv/put", key=to_base64("a"))["error"]
        rejected = post_v3(vard, "auth/authenticate", name="named", password="")
        assert "no password user" in rejected["error"]
        for user in ("u", "root"):
            post_v3(
                etcd, "auth/user/changepw", token=log_in(etcd, "root"), name=user, password="new"
            )
        users = ("--from-user", "root:new", "--to-user", "root:root")
        import_keys(etcd, vard, *users, "--leave-out=deletions")
        assert log_in(vard, "u")
        import_keys(etcd, vard, *users, "--overwrite", "--leave-out=deletions")
        assert "token" in post_v3(vard, "auth/authenticate", name="u", password="new")


def test_a_costly_password_hash_is_copied_or_the_import_fails(tmp_path: Path) -> None:
    with Server("etcd", extra_flags=("--bcrypt-cost=15",)) as etcd, start_server("vard") as vard:
        etcd.start()
        put(etcd, "k", "1")
        post_v3(etcd, "auth/user/add", name="u", password="u")
        # etcd hashes the password as it applies the request, which can outlast its timeout.
        wait_until(
            lambda: "error" not in post_v3(etcd, "auth/user/get", name="u"), "the user exists"
        )
        assert "--bcrypt-cost" in import_keys(etcd, vard, status=1)
        assert "error" in post_v3(vard, "auth/user/get", name="u")
        with start_server("vard", ["--bcrypt-cost=15"]) as willing:
            assert "has the only user" in import_keys(etcd, willing)
        etcd.terminate()
        run("import", "--data-dir", etcd.directory / "data", "--into", tmp_path / "new")
        content = read_member(tmp_path / "new")
        assert b"$2a$15$" in b"".join(content.applier_chunks)


def test_the_alarms_of_a_running_source_are_named() -> None:
    with start_server("etcd") as etcd, start_server("vard") as vard:
        put(etcd, "k", "1")
        post_v3(etcd, "maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID=7)
        assert "alarms, which are not copied: NOSPACE" in import_keys(etcd, vard)


def test_extra_permissions_in_the_target_are_only_removed_with_overwrite() -> None:
    with start_server("vard") as source, start_server("vard") as target:
        for server in (source, target):
            add_users(server)
        post_v3(source, "auth/user/add", name="new", password="x")
        post_v3(source, "auth/user/grant", user="new", role="r")
        post_v3(target, "auth/role/grant", name="r", perm={"key": to_base64("z")})
        assert "role r: left unchanged despite" in import_keys(source, target, status=1)
        assert post_v3(target, "auth/user/get", name="new")["roles"] == ["r"]
        assert len(post_v3(target, "auth/role/get", role="r")["perm"]) == 2
        import_keys(source, target, "--overwrite")
        assert len(post_v3(target, "auth/role/get", role="r")["perm"]) == 1


@pytest.mark.ci
def test_a_log_that_ends_before_the_database_is_named(tmp_path: Path) -> None:
    with start_server("etcd") as etcd:
        data = etcd.directory / "data"
        write(etcd, "k", "1")
        etcd.terminate()
        (wal,) = (data / "member" / "wal").glob("*.wal")
        earlier = wal.read_bytes()
        etcd.start()
        write(etcd, "k", "2")
        put(etcd, "v3", "1")
        etcd.terminate()
        assert "warning" not in run("import", "--data-dir", data, "--into", tmp_path / "whole")
        wal.write_bytes(earlier)
        cut = ("import", "--data-dir", data, "--into", tmp_path / "cut")
        assert "its log ends at" in run(*cut, status=1)
        assert "its log ends at" in run(*cut, "--allow-loss")


def test_what_was_deleted_since_an_earlier_import_stays_and_is_named() -> None:
    with start_server("etcd") as etcd, start_server("vard") as vard:
        add_users(etcd)
        for key in ("kept", *(f"old{number:02}" for number in range(12))):
            put(etcd, key, "1")
        assert "only in" not in import_keys(etcd, vard)
        post_v3(etcd, "kv/deleterange", key=to_base64("old"), range_end=to_base64("ole"))
        post_v3(etcd, "auth/user/delete", name="u")
        post_v3(etcd, "auth/role/delete", role="r")
        output = import_keys(etcd, vard, "--overwrite", status=1)
        url = vard.endpoint.client_url
        assert f"12 more keys are only in {url}: old00, old01, " in output
        assert "old09, ...\n" in output
        assert f"2 users and roles are only in {url}: role r, user u\n" in output
        assert get_v3(vard, "old11") == "1"
