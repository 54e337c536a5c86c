"""Each way to copy gives the source's keys and admits nobody new, or its status is not 0.

The sources are generated: hidden and plain keys of both APIs, with and without authentication.
"""

import json
import random
from contextlib import ExitStack
from urllib.parse import quote

import pytest

from tests.harness.clients import v3
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.clients.v2 import get, write
from tests.harness.clients.vardctl import run as vardctl
from tests.harness.clients.vardctl import run_vard_http
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import await_status, kill_command, url_of
from tests.harness.servers.transfers import (
    AS_ROOT,
    cluster_created_by,
    enable_auth,
    import_keys,
    only,
    run,
)

pytestmark = pytest.mark.etcd

BILLION = 10**9
NAMES = ("a", "b", "_h", "_i", "ä b")


class Source:
    """Fills a server by a seed, and remembers what it has written."""

    def __init__(self, server, seed, *, has_auth):
        rng = random.Random(seed)
        self.server = server
        self.has_auth = has_auth
        self.v2 = {}
        self.v3 = {}
        self.deleted = set()
        for number in range(12):
            key = "/".join([*rng.choices(NAMES, k=rng.randrange(3)), rng.choice(("k", "_k"))])
            self.v2[key] = self.v3[key] = f"value-{number}"
            write(server, quote(key), self.v2[key])
            v3.put(server, key, self.v3[key])
        key = rng.choice(sorted(self.v2))
        request(server, "DELETE", f"/v2/keys/{quote(key)}", {})
        self.v2[key] = None
        self.index = int(get(server, "/v2/keys/").head.get("X-Etcd-Index"))
        if has_auth:
            enable_auth(server)
            revoke = {"kv": {"read": ["/*"], "write": ["/*"]}}
            body = json.dumps({"role": "guest", "revoke": revoke}).encode()
            headers = {**AS_ROOT, "Content-Type": "application/json"}
            assert request(server, "PUT", "/v2/auth/roles/guest", headers, body).status == 200

    @property
    def user(self):
        return ["--user=root:secret"] if self.has_auth else []

    def assert_copied_to(self, target):
        login = AS_ROOT if self.has_auth else {}
        for key, value in self.v2.items():
            path = f"/v2/keys/{quote(key)}"
            found = json.loads(request(target, "GET", path, login).body)
            assert found.get("node", {}).get("value") == value, key
            assert (request(target, "GET", path, {}).status == 401) == self.has_auth
        for key, value in self.v3.items():
            assert vardctl(target, *self.user, "get", "--v3", key).out == f"{value}\n"


def request(server, *arguments):
    with server.connect() as connection:
        return connection.request(*arguments)


def protect(target):
    enable_auth(target)
    revoke = ("role", "revoke", "--v2", "guest", "--path=/*", "--readwrite")
    vardctl(target, "--user=root:secret", *revoke)


def by_import(source, stack, tmp_path):
    target = stack.enter_context(start_server("vard"))
    users = ["--from-user=root:secret", "--to-user=root:secret"] if source.has_auth else []
    if source.has_auth:
        assert "--leave-out auth" in import_keys(source.server, target, users[0], status=1)
        assert "nodes" not in json.loads(get(target, "/v2/keys/").body)["node"]
        protect(target)
    import_keys(source.server, target, *users)
    login = AS_ROOT if source.has_auth else {}
    resumed = request(target, "GET", f"/v2/keys/k?wait=true&waitIndex={source.index + 1}", login)
    assert json.loads(resumed.body)["errorCode"] == 401
    assert json.loads(resumed.body)["index"] > BILLION
    return target


def by_snapshot(source, stack, tmp_path):
    etcdctl("--endpoints", url_of(source.server), *source.user, "snapshot", "save", tmp_path / "f")
    return only(stack.enter_context(cluster_created_by(1, "restore", tmp_path / "f")))


def by_undo(source, stack, tmp_path):
    run("backup", "--endpoints", url_of(source.server), *source.user, tmp_path / "f")
    target = stack.enter_context(start_server("vard"))
    for key in source.v2:
        write(target, quote(key), "other")
    if source.has_auth:
        protect(target)
    for api in ("--v2", "--v3"):
        result = vardctl(target, *source.user, "undo", api, f"--from={tmp_path / 'f'}", "--yes")
        assert result.status == 0, result
    return target


WAYS = [("etcd", by_import), ("vard", by_import), ("vard", by_snapshot), ("vard", by_undo)]


@pytest.mark.parametrize(
    ("kind", "way", "seed"),
    [
        pytest.param(kind, way, seed, marks=[pytest.mark.ci] * (seed == 1 and way is by_import))
        for kind, way in WAYS
        for seed in range(6)
    ],
)
def test_a_copy_is_whole_and_protected(kind, way, seed, tmp_path):
    with start_server(kind) as server, ExitStack() as stack:
        source = Source(server, seed, has_auth=bool(seed % 2))
        source.assert_copied_to(way(source, stack, tmp_path))


@pytest.mark.parametrize("kind", ["backup", "snapshot"])
def test_a_damaged_file_is_refused_by_every_reader(kind, tmp_path):
    file = tmp_path / "file"
    rng = random.Random(kind)
    with start_server("vard") as server:
        source = Source(server, 0, has_auth=False)
        if kind == "backup":
            run("backup", "--endpoints", url_of(server), file)
        else:
            etcdctl("--endpoints", url_of(server), "snapshot", "save", file)
        whole = file.read_bytes()
        for _ in range(20):
            at = rng.randrange(len(whole))
            zeroed = whole[:at] + bytes(len(whole[at : at + 512])) + whole[at + 512 :]
            damaged = rng.choice((zeroed, whole[:at], whole[: at // 4096 * 4096]))
            if damaged != whole:
                file.write_bytes(damaged)
                assert run_vard_http(["restore", str(file), f"--data-dir={tmp_path}/data"]).status
                assert vardctl(server, "undo", "--v2", f"--from={file}", "--yes").status
        source.assert_copied_to(server)


def test_an_etcd_that_has_lost_events_needs_the_users_word_on_hidden_nodes():
    with start_server("etcd") as etcd, start_server("vard") as target:
        write(etcd, "_hidden", "1")
        for _ in range(1001):
            write(etcd, "key", "1")
        assert "--leave-out hidden" in import_keys(etcd, target, status=1)
        import_keys(etcd, target, "--hidden=_hidden", "--leave-out=hidden")
        assert get(target, "/v2/keys/_hidden").status == 200


@pytest.mark.ci
def test_a_move_from_a_protected_source_that_is_still_empty_needs_a_protected_target():
    with start_server("etcd") as etcd, start_server("vard") as target:
        protect(etcd)
        sides = ("--from", url_of(etcd), "--to", url_of(target), "--from-user=root:secret")
        assert "--leave-out auth" in run("move", *sides, status=1)


def test_an_import_raises_the_counters_once_and_they_survive_a_restart():
    with start_server("etcd") as etcd, start_server("vard") as target:
        write(etcd, "key", "1")
        revision = v3.put(etcd, "key", "1")
        assert import_keys(etcd, target).count("raised") == 2
        assert "raised" not in import_keys(etcd, target)
        target.kill()
        target.start()
        assert v3.put(target, "key", "2") == revision + BILLION + 2
        assert BILLION < int(get(target, "/v2/keys/key").head.get("X-Etcd-Index")) < BILLION + 100


@pytest.mark.parametrize("kind", [pytest.param("etcd", marks=pytest.mark.ci), "vard"])
def test_a_takeover_does_not_drop_hidden_v2_keys(kind):
    with start_server(kind) as old, start_server("vard", [f"--standby-of={url_of(old)}"]) as new:
        write(old, "_hidden/key", "1")
        await_status(new, healthy=True)
        takeover = ("standby", "takeover", "--yes", "--stop-source", kill_command(old))
        assert "give --discard-v2" in vardctl(new, *takeover).err
        request(old, "DELETE", "/v2/keys/_hidden?recursive=true", {})
        # etcd's fence would not stop a last v2 write.
        assert (vardctl(new, *takeover).status == 0) == (kind == "vard")


def test_a_yaml_dump_that_may_be_cut_deletes_only_on_the_users_word():
    dump = (
        b"format: vardctl-dump\nversion: 1\nkey: /\ntaken: '2026'\nnodes:\n- key: /a\n  value: a\n"
    )
    with start_server("vard") as server:
        write(server, "b", "b")
        refused = vardctl(server, "load", "--mode=replace", stdin=dump)
        assert (refused.status, "--assume-complete" in refused.err) == (1, True)
        assert get(server, "/v2/keys/b").status == 200
        assert vardctl(server, "load", stdin=dump).status == 0
        assert [get(server, f"/v2/keys/{key}").status for key in "ab"] == [200, 200]
        replace = ("load", "--mode=replace", "--assume-complete")
        assert vardctl(server, *replace, stdin=dump).status == 0
        assert get(server, "/v2/keys/b").status == 404
