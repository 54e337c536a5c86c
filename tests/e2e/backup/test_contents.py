"""Tests `vard-http inspect --log` and `--sqlite` on a member, its directory and a backup."""

import json
import random
import re
import sqlite3
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.harness.clients.vardctl import run, run_vard_http
from tests.harness.servers.deployment import section
from tests.harness.servers.processes import start_server
from vard_http._backup.contents import commands
from vard_http._backup.errors import TransferError
from vard_http._statemachine.mvcc.auth.auth_store import AUTH_WRITE_REQUESTS
from vard_http._storage.export import Table, export_tables
from vard_http.client import Client, v3

pytestmark = pytest.mark.ci

VALUES = [b"", b"plain", b"5432", "größe\r\n".encode(), b'{"port": 5432}', b"x" * 70_000]
BINARY = [b"\xff\xfe", b"zero\0byte"]


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        yield server


def inspect(*arguments):
    result = run_vard_http(["inspect", *map(str, arguments)])
    assert result.status == 0, result
    return result.out


def query(file, statement):
    with closing(sqlite3.connect(file)) as database:
        return database.execute(statement).fetchall()


def cell(data):
    return data if data is None or data in BINARY else data.decode()


def write_randomly(server, rng):
    """Returns the keys that remain and all changes, as the tables should have them."""
    keys = {}
    changes = []
    url = server.endpoint.client_url
    with Client(url) as v2_client, v3.Client(url) as v3_client:
        for _ in range(80):
            api = rng.choice([2, 3])
            key = rng.choice(["/a", "/d/b", "/_hidden", "/it's é"])
            before = keys.pop((api, key), None)
            if before is not None and rng.random() < 0.3:
                action = "delete"
                (v2_client if api == 2 else v3_client).delete(key)
            elif api == 2:
                action = "set"
                keys[api, key] = cell(rng.choice(VALUES))
                v2_client.set(key, keys[api, key])
            else:
                action = "put"
                value = rng.choice(VALUES + BINARY)
                keys[api, key] = cell(value)
                v3_client.put(key, value)
            changes.append((api, action, key, before))
    return keys, changes


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.slow) for n in (1, 2, 3))])
def test_every_source_gives_the_keys_and_changes_that_were_written(seed, server):
    keys, changes = write_randomly(server, random.Random(seed))
    data_dir = server.directory / "data"
    endpoint = f"--endpoints={server.endpoint.client_url}"
    assert run(server, "backup", "all.backup").status == 0
    inspect("all.backup", "--sqlite=backup.db")
    inspect(endpoint, "--sqlite=endpoint.db")
    inspect(data_dir / "vard.db", endpoint, "--sqlite=running.db")
    reports = [inspect(source, "--json") for source in (endpoint, "all.backup")]
    server.kill() if seed % 2 else server.terminate()
    before = {path: path.read_bytes() for path in data_dir.iterdir()}
    inspect(data_dir, "--sqlite=stopped.db")
    reports.append(inspect(data_dir / "vard.db", "--json"))
    assert {path: path.read_bytes() for path in data_dir.iterdir()} == before

    for report in map(json.loads, reports):
        assert report["keys"] + report["v2_keys"] == len(keys)
    logged = [f"{'v3 ' * (api == 3)}{action}" for api, action, _, _ in changes]
    for file in ("backup.db", "endpoint.db", "running.db", "stopped.db"):
        assert Path(file).stat().st_mode & 0o777 == 0o600
        rows = query(file, "select api, key, value from keys where not dir")
        assert sorted(rows) == sorted((*key, value) for key, value in keys.items())
        history = "select api, action, key, previous_value from history order by api, revision"
        assert query(file, history) == sorted(changes, key=lambda change: change[0])
        assert query(file, "select name, client_urls from members") == [
            ("default", server.endpoint.client_url)
        ]
        log = query(file, "select command from log where author is not null")
        actions = [re.sub(r"txn \(| '?/.*", "", command) for (command,) in log]
        assert actions == ([] if file == "backup.db" else logged)


def test_leases_times_and_the_queries_of_the_manual(server):
    for line in ('set /db {"port":5432}', "set /message hello --ttl 600", "put --v3 /db2 x"):
        assert run(server, *line.split()).status == 0
    with v3.Client(server.endpoint.client_url) as client:
        lease = client.grant(300)
        client.put("/held", "1", lease=lease)
    inspect("--endpoints", server.endpoint.client_url, "--sqlite=out.db")
    ((expires,),) = query("out.db", "select expires from keys where key = '/message'")
    remaining = datetime.fromisoformat(expires) - datetime.now(UTC)
    assert timedelta() < remaining <= timedelta(seconds=600)
    held = "select key, ttl, key_count from keys join leases on lease = id"
    assert query("out.db", held) == [("/held", 300, 1)]
    port, changes, sizes = manual_queries()
    assert query("out.db", port) == [("/db",)]
    assert len(query("out.db", changes)) == 4
    assert query("out.db", sizes)[0][1] == "/db"


def manual_queries():
    return re.findall(r'sqlite3 \S+ "(.*?)"', section("guides/inspect.md", "Query the keys"), re.S)


def test_the_log_has_no_value_password_or_hash(server):
    for line in ("set /message secret", "put --v3 /k secret", "auth setup", "auth passwd"):
        assert run(server, "-u", "root:secret", *line.split(), stdin=b"secret2\n").status == 0
    login = ["--endpoints", server.endpoint.client_url, "--user=root:secret2"]
    assert run_vard_http(["inspect", "--log", *login[:2]]).status == 1
    running = inspect("--log", "--json", *login)
    inspect("--sqlite=out.db", *login)
    server.terminate()
    stopped = inspect("--log", "--json", server.directory / "data")
    assert stopped.startswith(running)
    assert "secret" not in stopped + inspect("--log", server.directory / "data")
    assert b"$2a$" not in stopped.encode() + Path("out.db").read_bytes()
    records = [json.loads(line) for line in stopped.splitlines()]
    assert all(record["committed"] for record in records)
    assert {record["command"] for record in records} >= {
        "set /message",
        "v3 txn (put /k)",
        "v3 user add root",
        "v3 user passwd root",
        "v3 login root",
    }
    chosen = inspect("--log", "--json", "--from-index=3", "--to-index=4", server.directory / "data")
    assert [json.loads(line)["index"] for line in chosen.splitlines()] == [3, 4]


def test_every_change_of_accounts_has_a_description():
    assert set(AUTH_WRITE_REQUESTS.values()) == commands._ACCOUNT_REQUESTS.keys()


def test_a_purged_or_excluded_value_is_not_exported(server):
    for api, key in (("--v2", "/a"), ("--v3", "/a"), ("--v3", "/registry/secrets/a")):
        for value in ("secret", "new"):
            assert run(server, "set", api, key, value).status == 0
    for line in ("compact --yes --physical", "history purge /a --yes"):
        assert run(server, *line.split()).status == 0
    inspect("--endpoints", server.endpoint.client_url, "--sqlite=running.db")
    server.terminate()
    inspect(server.directory / "data", "--sqlite=stopped.db")
    for file in ("running.db", "stopped.db"):
        assert query(file, "select * from history where previous_value = 'secret'") == []


def test_bad_input_is_named_and_writes_nothing(server):
    data_dir = server.directory / "data"
    assert run(server, "backup", "all.backup").status == 0
    with start_server("vard") as other:
        causes = {
            f"{data_dir} --endpoints={other.endpoint.client_url} --sqlite=o.db": "another cluster",
            f"{data_dir} --endpoints={other.endpoint.client_url} --log": "another cluster",
            f"all.backup --sqlite={data_dir}/o.db": "outside of any data directory",
            f"{data_dir} --cluster=1": "no effect without a backup",
            "all.backup --sqlite=all.backup": "exists",
            "all.backup --sqlite=missing/o.db": "existing directory",
            "all.backup --log": "has no log",
            "all.backup --user=root": "no effect with a backup",
            "all.backup --from-index=1": "no effect without --log",
            "all.backup --log --sqlite=o.db": "not allowed",
            "all.backup --log --from-index=2 --to-index=1": "greater",
        }
        for line, cause in causes.items():
            result = run_vard_http(["inspect", *line.split()])
            assert result.status, line
            assert cause in result.err, line
            assert not result.out, line
    assert [path.name for path in Path().iterdir()] == ["all.backup"]


def test_a_failure_in_the_middle_leaves_no_file(tmp_path):
    def rows():
        yield (1,)
        raise TransferError("damaged")

    with pytest.raises(TransferError):
        export_tables(tmp_path / "out.db", [Table("t", {"n": int}, rows())])
    assert list(tmp_path.iterdir()) == []
