"""Tests of backups of running and stopped members, restores, and imports over HTTP."""

import json
import shutil
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.harness.clients.load import fill
from tests.harness.clients.v2 import (
    etcd_index,
    get,
    list_keys,
    put,
    value_of,
    wait_converged,
    write,
)
from tests.harness.clients.wire import FORM
from tests.harness.samples.backup_content import files
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.stable_clusters import stable_cluster
from tests.harness.servers.transfers import (
    AS_ROOT,
    JSON,
    cluster_created_by,
    enable_auth,
    import_keys,
    only,
    run,
    spawn,
    tree,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._backup.archive_content import read_backup
from vard_http._migration.execution import CONCURRENT_REQUESTS
from vard_http._statemachine.v2 import Node
from vard_http._util.files import SCRATCH_PATTERN


@pytest.fixture
def server() -> Iterator[Server]:
    with start_server("vard") as server:
        yield server


def expiries(server: Server) -> dict[str, str]:
    nodes = json.loads(get(server, "/v2/keys/expiring?recursive=true").body)["node"]["nodes"]
    return {node["key"]: node["expiration"] for node in nodes}


def ttl_of(server: Server, key: str) -> int | None:
    ttl: int | None = json.loads(get(server, f"/v2/keys/{key}").body).get("node", {}).get("ttl")
    return ttl


@pytest.mark.ci
def test_a_backup_of_three_members_is_restored_as_a_new_cluster(tmp_path: Path) -> None:
    with stable_cluster() as old:
        first = old.servers[0]
        for number in range(30):
            write(first, f"k/{number}", str(number))
            write(first, f"expiring/{number}", "x", ttl=1000 + number)
        before = list_keys(first), expiries(first), etcd_index(first)
        event = get(first, "/v2/keys/k?wait=true&recursive=true&waitIndex=20").body
        old_ids = {member["id"] for member in json.loads(get(first, "/v2/members").body)["members"]}
        run("backup", "--endpoint", old.servers[2].endpoint.client_url, tmp_path / "backup")
    with cluster_created_by(3, "restore", tmp_path / "backup") as new:
        server = new.servers[1]
        state = wait_converged(new.servers)
        assert (list_keys(server), expiries(server)) == before[:2]
        assert state.etcd_index == before[2] + 3 + 1  # each member and the cluster version add one
        assert get(server, "/v2/keys/k?wait=true&recursive=true&waitIndex=20").body == event
        members = json.loads(get(server, "/v2/members").body)["members"]
        assert {member["name"] for member in members} == {"n1", "n2", "n3"}
        assert not {member["id"] for member in members} & old_ids
        assert write(server, "k/new", "1") == state.etcd_index + 1
        wait_converged(new.servers)
        new.leader().kill()
        survivor = new.alive()[0]
        wait_until(lambda: value_of(survivor, "k/new") == "1", "a survivor has the write")
        new.leader()


def test_a_backup_under_load_is_a_consistent_snapshot(server: Server, tmp_path: Path) -> None:
    stop = threading.Event()
    sent: list[int] = []

    def keep_writing() -> None:
        with server.connect() as connection:
            while not stop.is_set():
                put(connection, "latest", str(len(sent)))
                sent.append(put(connection, f"all/{len(sent)}", "x").status)

    writer = threading.Thread(target=keep_writing)
    writer.start()
    try:
        wait_until(lambda: len(sent) > 50, "some writes")
        acknowledged = len(sent)
        run("backup", "--endpoint", server.endpoint.client_url, tmp_path / "backup")
    finally:
        stop.set()
        writer.join()
    store = read_backup(tmp_path / "backup").store
    count = sum(store.peek(b"/1/all/%d" % number) is not None for number in range(len(sent)))
    latest = store.peek(b"/1/latest")
    assert isinstance(latest, Node)
    assert int(latest.value or b"") in (count - 1, count)
    assert acknowledged <= count <= len(sent)
    assert store.peek(b"/1/all/%d" % (count - 1)) is not None


@pytest.mark.smoke
def test_a_backup_of_a_killed_member_has_every_acknowledged_write(
    server: Server, tmp_path: Path
) -> None:
    for number in range(20):
        write(server, f"k/{number}", str(number))
    before = list_keys(server), etcd_index(server)
    data_dir = server.directory / "data"
    output = run("backup", "--data-dir", data_dir, tmp_path / "backup", status=1)
    assert f"is in use by process {server.pid}" in output
    server.kill()
    run("backup", "--data-dir", data_dir, tmp_path / "backup")
    with cluster_created_by(1, "restore", tmp_path / "backup") as new:
        assert list_keys(only(new)) == before[0]
        assert etcd_index(only(new)) == before[1] + 2
        only(new).restart()
        assert list_keys(only(new)) == before[0]


def test_restore_does_not_overwrite_an_existing_directory(server: Server, tmp_path: Path) -> None:
    write(server, "k", "1")
    run("backup", "--endpoint", server.endpoint.client_url, tmp_path / "backup")
    server.terminate()
    data_dir = server.directory / "data"
    before = files(data_dir)
    assert "exists" in run("restore", tmp_path / "backup", "--data-dir", data_dir, status=1)
    assert files(data_dir) == before


@pytest.mark.parametrize("command", ["backup", "restore"])
def test_a_kill_halfway_leaves_nothing_under_the_final_name(
    server: Server, tmp_path: Path, command: str
) -> None:
    for number in range(20):
        write(server, f"k/{number}", "x" * 500_000)
    run("backup", "--endpoint", server.endpoint.client_url, tmp_path / "whole")
    output = tmp_path / "output"
    if command == "backup":
        final, temporary = output / "final", SCRATCH_PATTERN
        arguments = ("backup", "--endpoint", server.endpoint.client_url, final)
    else:
        final, temporary = output / "data/vard.db", f"data/{SCRATCH_PATTERN}/vard.db"
        arguments = ("restore", tmp_path / "whole", "--data-dir", final.parent)

    def has_temporary_file() -> bool:
        return any(output.glob(temporary))

    def killed_halfway() -> bool:
        shutil.rmtree(output, ignore_errors=True)
        output.mkdir()
        with spawn(*arguments) as process:
            while not has_temporary_file() and process.poll() is None:
                time.sleep(0.002)
            process.kill()
        return has_temporary_file()

    # On a busy machine the command can finish before the signal is sent.
    wait_until(killed_halfway, "the command is killed while it writes")
    assert not final.exists()
    run(*arguments)
    assert final.exists()


def test_an_unreachable_server_leaves_no_backup_file(server: Server, tmp_path: Path) -> None:
    server.kill()
    output = run("backup", "--endpoint", server.endpoint.client_url, tmp_path / "b", status=1)
    assert "Connection refused" in output
    assert not list(tmp_path.iterdir())


def test_a_backup_fails_without_a_quorum(tmp_path: Path) -> None:
    with running_cluster("vard", 2) as cluster:
        cluster.servers[1].kill()
        url = cluster.servers[0].endpoint.client_url
        output = run("backup", "--endpoint", url, tmp_path / "backup", status=1)
        assert "responded 503: etcdserver: request timed out" in output


def test_with_auth_on_a_backup_requires_root_and_includes_passwords(
    server: Server, tmp_path: Path
) -> None:
    enable_auth(server)
    backup = ("backup", "--endpoint", server.endpoint.client_url, tmp_path / "backup")
    for user in ((), ("--user", "ann:ann"), ("--user", "root:wrong")):
        output = run(*backup, *user, status=1)
        assert (
            "responded 401: Insufficient credentials; a backup contains users' passwords" in output
        )
    assert not list(tmp_path.iterdir())
    run(*backup, "--user", "root:secret")
    with (
        cluster_created_by(1, "restore", tmp_path / "backup") as new,
        only(new).connect() as connection,
    ):
        assert connection.request("GET", "/v2/auth/roles", {}).status == 401
        assert connection.request("GET", "/v2/auth/roles", AS_ROOT).status == 200


def test_a_backup_allows_no_cors_and_requires_root_once_users_exist(server: Server) -> None:
    user = b'{"user":"root","password":"secret"}'
    with server.connect() as connection:

        def backup_status(**headers: str) -> int:
            response = connection.request("GET", "/vard/backup", headers)
            assert response.head.get("Access-Control-Allow-Origin") is None
            return response.status

        assert backup_status() == 200
        connection.request("PUT", "/v2/auth/users/root", JSON, user)
        assert backup_status() == 401
        assert backup_status(**AS_ROOT) == 200


@pytest.fixture
def target() -> Iterator[Server]:
    with start_server("vard") as server:
        yield server


@pytest.mark.ci
def test_keys_are_imported_over_http(server: Server, target: Server) -> None:
    started = time.monotonic()
    with server.connect() as connection:
        for body in ("dir=true", "dir=true&ttl=500"):
            target_path = f"/v2/keys/{'expiring' if 'ttl' in body else 'empty'}"
            connection.request("PUT", target_path, {"Content-Type": FORM}, body.encode())
        put(connection, "expiring/key", "in a directory that will expire")
        put(connection, "deep/er/%E2%98%83%20%3F%23%25", 'é☃ & + ; % \n "quoted" <tags>')
        put(connection, "nothing", "")
        put(connection, "short", "x", ttl=300)
        put(connection, "_hidden/key", "unseen")
        put(connection, "large", "é" * 300_000)
    output = import_keys(server, target)
    assert tree(target) == tree(server)
    assert value_of(target, "_hidden/key") == "unseen"
    assert "v2's users and roles are not copied" in output
    left = json.loads(get(target, "/v2/keys/short").body)["node"]["ttl"]
    elapsed = time.monotonic() - started
    assert 300 - elapsed - 2 < left <= 301


def wait_for_writes(server: Server, count: int) -> None:
    """Waits until a new single-member cluster, which starts at index 3, has `count` writes."""
    response = get(server, f"/v2/keys/?wait=true&recursive=true&waitIndex={3 + count}")
    assert response.status == 200


def test_a_killed_import_resumes_without_rewriting_keys(server: Server, target: Server) -> None:
    with server.connect() as connection:
        for number in range(800):
            put(connection, f"k/{number}", str(number))
    urls = ("--from", server.endpoint.client_url, "--to", target.endpoint.client_url)
    process = spawn("import", *urls, "--bump-revision=0")
    wait_for_writes(target, 50)
    process.kill()
    process.communicate()
    copied = list_keys(target)
    output = import_keys(server, target)
    after = list_keys(target)
    assert tree(target) == tree(server)
    assert {key: after[key] for key in copied} == copied
    written = int(output.partition("; ")[2].split()[0])
    assert len(copied) < 800
    # The writes that were in flight at the kill can be applied after `copied` was read.
    assert 800 - len(copied) - CONCURRENT_REQUESTS <= written <= 800 - len(copied)


def test_conflicting_keys_in_the_target_are_only_replaced_with_overwrite(
    server: Server, target: Server
) -> None:
    for name in ("same", "differs", "new"):
        write(server, name, "from the source")
    write(target, "same", "from the source")
    write(target, "differs", "newer")
    write(target, "own", "x")
    output = import_keys(server, target, status=1)
    assert "1 node is different" in output
    assert "and left unchanged: /differs;" in output
    assert value_of(target, "differs") == "newer"
    assert value_of(target, "new") == "from the source"
    output = import_keys(server, target, "--overwrite", "--leave-out=deletions")
    assert value_of(target, "differs") == "from the source"
    assert value_of(target, "own") == "x"
    assert "1 more node is only in" in output


def test_changes_to_the_source_during_an_import_are_copied(server: Server, target: Server) -> None:
    fill(server, "k", 800)
    urls = ("--from", server.endpoint.client_url, "--to", target.endpoint.client_url)
    process = spawn("import", *urls, "--bump-revision=0")
    wait_for_writes(target, 20)
    process.send_signal(signal.SIGSTOP)
    imported = next(iter(list_keys(target)))
    write(server, imported, "after")
    with server.connect() as connection:
        gone = next(key for key in list_keys(target) if key != imported)
        connection.request("DELETE", f"/v2/keys/{gone}", {})
    process.send_signal(signal.SIGCONT)
    _, output = process.communicate(timeout=TIMEOUT_SECONDS)
    assert process.returncode == 0, output
    assert value_of(target, imported) == "after"
    assert value_of(target, gone) is None
    assert tree(target) == tree(server)


def test_a_move_preserves_writes_that_migrated_clients_made_to_the_target(
    server: Server, target: Server
) -> None:
    for key in ("changed", "deleted", "moved", "deleted by its client", "d/x"):
        write(server, quote(key), "1")
    urls = ("--from", server.endpoint.client_url, "--to", target.endpoint.client_url)
    with spawn("move", *urls) as process:
        try:
            assert process.stderr is not None
            assert any("in sync up to index" in line for line in process.stderr)
            # The importer polls a key when half of its TTL is over.
            write(server, "refreshed", "1", ttl=20)
            wait_until(lambda: value_of(target, "refreshed") == "1", "the change is copied")
            # A refresh produces no watch event.
            write(server, "refreshed", "", ttl=600, refresh="true", prevExist="true")
            write(target, "moved", "by its client")
            write(server, "changed", "2")
            with target.connect() as connection:
                connection.request("DELETE", "/v2/keys/deleted%20by%20its%20client")
            with server.connect() as connection:
                connection.request("DELETE", "/v2/keys/deleted")
                connection.request("DELETE", "/v2/keys/d?recursive=true")
                put(connection, "d", "a key now")
            wait_until(
                lambda: list_keys(target).get("d", ("",))[0] == "a key now", "the change is copied"
            )
            wait_until(lambda: (ttl_of(target, "refreshed") or 0) > 500, "the new TTL is copied")
            process.send_signal(signal.SIGINT)
            output = process.stderr.read()
            assert process.wait() == 0
        finally:
            process.kill()
    assert "2 of them were changed or removed there" in output
    values = {key: value for key, (value, _) in list_keys(target).items()}
    ours = {"changed": "2", "d": "a key now", "refreshed": "1"}
    assert values == {**ours, "moved": "by its client"}


def test_import_takes_separate_credentials_for_source_and_target(
    server: Server, target: Server
) -> None:
    write(server, "k", "1")
    for side in (server, target):
        enable_auth(side)
        with side.connect() as connection:
            assert connection.request("DELETE", "/v2/auth/roles/guest", AS_ROOT).status == 200
    output = import_keys(server, target, status=1)
    assert f"{server.endpoint.client_url}: etcdserver: user name is empty" in output
    output = import_keys(server, target, "--from-user", "root:secret", "--to-user=a:b", status=1)
    assert f"{target.endpoint.client_url}: etcdserver: authentication failed" in output
    import_keys(server, target, "--from-user", "root:secret", "--to-user", "root:secret")
    with target.connect() as connection:
        assert connection.request("GET", "/v2/keys/k", AS_ROOT).status == 200
