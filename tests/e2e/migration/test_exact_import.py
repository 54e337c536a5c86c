"""The import of a killed etcd equals what that etcd has served last.

IMPORT_SEEDS=0:200 runs more histories. The etcd is the first one on the PATH.
"""

import os
import random
import shutil
import subprocess

import pytest

from tests.harness.clients.etcd_tools import restore_snapshot
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v3 import put
from tests.harness.samples.etcd_files import write_file
from tests.harness.samples.etcd_histories import KEEP_ALARMS, History, content_of, download
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.servers.transfers import EXACT, has_bump, run
from vard_http._backup.etcd.directory import open_directory
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._protobuf import messages as pb

pytestmark = pytest.mark.etcd

SEEDS = range(*map(int, os.environ.get("IMPORT_SEEDS", "0:4").split(":")))
FLAGS = ["--bcrypt-cost=4", "--max-txn-ops=100000"]
RARE_COMMITS = ["--backend-batch-interval=1h", "--backend-batch-limit=10000000"]
"""With these flags, the last requests are only in etcd's log."""


def etcd_version():
    return subprocess.check_output(["etcd", "--version"], text=True).split()[2]


def create(server, command, *arguments):
    """Creates the server's data directory with "import" or "restore", and returns the output."""
    flag = "--into" if command == "import" else "--data-dir"
    cluster = f"--initial-cluster=default={server.endpoint.peer_url}"
    exact = [EXACT] if command == "restore" and not has_bump(arguments) else []
    return run(command, *exact, *arguments, flag, server.directory / "data", cluster)


def assert_imported_as(downloaded, data_dir, *flags):
    with Server("vard", extra_flags=KEEP_ALARMS) as imported:
        output = create(imported, "import", "--data-dir", data_dir, *flags)
        # A server with an alarm is never healthy, so `download` does the waiting.
        imported.spawn()
        expected = content_of(*downloaded)
        assert content_of(*download(imported)) == expected
    assert ("alarm disarm" in output) == bool(expected["alarms"])


def assert_exact_import(etcd, *flags):
    """Imports the files as a kill would leave them now, and returns etcd's `download`."""
    killed = etcd.directory / "killed"
    if etcd.alive:
        etcd.pause()  # It writes snapshots and prepares files of its log in the background.
    shutil.copytree(etcd.directory / "data", killed)
    etcd.resume() if etcd.alive else etcd.spawn()
    downloaded = download(etcd)
    with open_directory(EtcdFiles(killed)) as directory:
        is_unknown = "do not show whether etcd has accepted" in directory.doubt
    if is_unknown:
        # The remedy is to let etcd decide.
        etcd.kill()
        etcd.spawn()
        downloaded = download(etcd)
        etcd.terminate()
        killed = etcd.directory / "data"
    assert_imported_as(downloaded, killed, *flags)
    return downloaded


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_history_is_imported_and_restored_exactly(seed, tmp_path):
    rng = random.Random(seed)
    flags = [*FLAGS, *RARE_COMMITS, f"--snapshot-count={rng.choice((300, 100_000))}"]
    if seed % 3 == 2:
        (tmp_path / "key").write_bytes(rng.randbytes(32))
        flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path / 'key'},ttl=1h")
    with start_server("etcd", flags) as etcd:
        with Rpc(etcd) as rpc:
            history = History(rpc, rng)
            history.add_accounts()
            history.run(80, commits=True)
            # etcd 3.4 then writes its database without advancing the consistent index.
            history.run(rng.randrange(20), commits=False)
            download(etcd)
            history.run(rng.choice((0, 10, 250)), commits=False)
        snapshot, hashed = assert_exact_import(etcd, "--etcd-version", etcd_version())
    (tmp_path / "saved.db").write_bytes(snapshot)
    with Server("vard", extra_flags=KEEP_ALARMS) as restored:
        create(restored, "restore", tmp_path / "saved.db")
        restored.spawn()
        assert content_of(*download(restored)) == content_of(snapshot, hashed)


def test_a_database_that_is_older_than_the_log_is_not_imported(tmp_path):
    with start_server("etcd", ["--snapshot-count=10"]) as etcd:
        snapshots = etcd.directory / "data" / "member" / "snap"
        put(etcd, "k", "first")
        old, _ = download(etcd)
        for number in range(30):
            put(etcd, "k", str(number))
        etcd.terminate()
        current = (snapshots / "db").read_bytes()
        (snapshots / "db").write_bytes(old)
        directories = ("--data-dir", etcd.directory / "data", "--into", tmp_path / "new")
        assert "before etcd's snapshot" in run("import", *directories, status=1)
        # A follower has this file until it has installed the leader's snapshot.
        _, index = max(snapshots.glob("*.snap")).stem.split("-")
        (snapshots / f"{index}.snap.db").write_bytes(current)
        assert_exact_import(etcd)


@pytest.mark.ci
def test_large_txns_in_the_log_are_imported():
    puts = [pb.RequestOp(request_put=pb.PutRequest(b"k%06d" % n)) for n in range(100_002)]
    count = pb.RequestOp(request_range=pb.RangeRequest(b"k", b"l", count_only=True))
    # etcd before 3.7 drops the Ranges of the outermost Txn when it replays its log.
    nested = pb.RequestOp(request_txn=pb.TxnRequest(success=[count]))
    with start_server("etcd", [*FLAGS, STABLE_LEADER, *RARE_COMMITS]) as etcd:
        with Rpc(etcd) as rpc:
            for operations in (puts[:70_000], puts[70_000:-1], [puts[-1], count, nested]):
                rpc.start("KV/Txn", pb.TxnRequest(success=operations)).result()
        assert_exact_import(etcd)


@pytest.mark.parametrize("bumped_by", ["etcdutl", "restore"])
def test_the_empty_row_of_a_bumped_revision_is_hashed_and_saved_as_by_etcd(bumped_by, tmp_path):
    bumped = write_file(tmp_path / "bumped.db", bump=1000)
    arguments = [bumped]
    if bumped_by == "restore":
        arguments = [write_file(tmp_path / "old.db"), "--bump-revision=1000", "--mark-compacted"]
    with Server("etcd") as etcd, Server("vard") as vard:
        restore_snapshot(bumped, etcd.directory / "data")
        create(vard, "restore", *arguments)
        etcd.spawn()
        vard.spawn()
        for method, request in (
            ("KV/Put", pb.PutRequest(b"new")),
            ("KV/Compact", pb.CompactionRequest(revision=1006, physical=True)),
            ("KV/DeleteRange", pb.DeleteRangeRequest(b"\0", b"\0")),
        ):
            for server in (etcd, vard):
                with Rpc(server) as rpc:
                    rpc.start(method, request).result()
            ours, etcds = (content_of(*download(server)) for server in (vard, etcd))
            assert ours["hash"] == etcds["hash"]
        assert ours["rows"] == etcds["rows"]
