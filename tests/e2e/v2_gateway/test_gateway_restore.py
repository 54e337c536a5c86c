"""Checks that a gateway serves only the history that its upstream has now."""

import shutil
from contextlib import contextmanager

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import get, list_keys, read_events, write
from tests.harness.clients.wire import open_watch
from tests.harness.proxy import Proxy
from tests.harness.servers.gateway import PREFIX, Gateway, running_gateways
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until
from vard_http._api.v2_gateway.upstream import MARKED_FROM_BYTES

each_upstream = pytest.mark.parametrize(
    "kind", [pytest.param("etcd", marks=[pytest.mark.etcd, pytest.mark.ci]), "vard"]
)


class Link(Proxy):
    """Counts the upstream's bytes, and can hide from a watch that the upstream has gone."""

    received_bytes = 0
    keeps_watches_open = False

    def on_connect(self, connection):
        connection.is_watch = False

    async def forward(self, connection, writer, data):
        if writer is connection.client:
            self.received_bytes += len(data)
        elif b"/v3/watch" in data:
            connection.is_watch = True
        await super().forward(connection, writer, data)

    def forward_end(self, connection, writer):
        if not (self.keeps_watches_open and connection.is_watch and writer is connection.client):
            writer.close()


@contextmanager
def linked_gateway(kind, *, is_large):
    """Yields an upstream, the link to it and a gateway. A large copy has got its marker."""
    with start_server(kind, ["--enable-v2=false"]) as upstream, Link(upstream.port) as link:
        v3.put(upstream, f"{PREFIX}/kept", "1" * (MARKED_FROM_BYTES if is_large else 1))
        with Gateway([link.url]) as gateway:
            gateway.start()
            if is_large:
                wait_until(lambda: v3.get(upstream, f"{PREFIX}//sync"), "a marker")
            yield upstream, link, gateway


def wait_until_current(gateway):
    wait_until(lambda: get(gateway, "/v2/keys/key?quorum=true").status < 500, "a quorum read")


def revision_of(upstream):
    return int(v3.post_v3(upstream, "kv/range", key="eA==")["header"]["revision"])


@pytest.mark.parametrize("kind", [pytest.param("etcd", marks=pytest.mark.etcd), "vard"])
@pytest.mark.parametrize(
    ("later_writes", "is_large", "is_silent"),
    [
        pytest.param(
            later, large, silent, marks=[pytest.mark.ci] * (later == 1 and large != silent)
        )
        for later in (0, 1, 5)
        for large in (False, True)
        for silent in (False, True)
    ],
)
def test_a_restored_upstream_is_noticed_at_any_revision(
    kind, later_writes, is_large, is_silent, tmp_path
):
    with linked_gateway(kind, is_large=is_large) as (upstream, link, gateway):
        data = upstream.directory / "data"
        upstream.terminate()
        shutil.copytree(data, tmp_path / "backup")
        upstream.start()
        wait_until_current(gateway)
        v3.put(upstream, f"{PREFIX}/key", "discarded")
        v3.put(upstream, f"{PREFIX}/last", "the same in both histories")
        wait_until(lambda: "last" in list_keys(gateway), "the last write")
        watch = open_watch(gateway.port, "/v2/keys/other?wait=true")
        watch.wait_head()

        gateway.pause()
        revision = revision_of(upstream)
        link.keeps_watches_open = is_silent
        upstream.kill()
        shutil.rmtree(data)
        shutil.copytree(tmp_path / "backup", data)
        upstream.start()
        if later_writes:
            while v3.put(upstream, f"{PREFIX}/key", "new") < revision - 1:
                pass
            v3.put(upstream, f"{PREFIX}/last", "the same in both histories")
        for _ in range(later_writes - 1):
            v3.put(upstream, "elsewhere", "")
        gateway.resume()

        wait_until_current(gateway)
        keys = {key: value for key, (value, _) in list_keys(gateway).items()}
        assert ("kept" in keys, keys.get("key")) == (True, "new" if later_writes else None)
        assert watch.wait_end().body == b""


@each_upstream
def test_a_large_copy_is_not_read_again_after_a_restart_of_the_upstream(kind):
    with linked_gateway(kind, is_large=True) as (upstream, link, gateway):
        write(gateway, "key", "after the marker")
        link.received_bytes = 0
        upstream.restart()
        wait_until_current(gateway)
        write(gateway, "key", "after the restart")
        assert link.received_bytes < MARKED_FROM_BYTES


@each_upstream
def test_a_restart_of_the_upstream_ends_no_watch_whatever_the_keys_are(kind):
    with running_gateways(kind) as (upstream, (gateway,)):
        for key in ("a/b/c", "a/b/c", "a/d", "_hidden"):
            write(gateway, key, "1", ttl=1000)
        write(gateway, "a/d", "", ttl=2000, refresh="true")
        write(gateway, "directory", "", dir="true", ttl=1000)
        write(gateway, "directory", "", dir="true", ttl=2000, prevExist="true")
        for key in ("implicit/x", "implicit/y", "implicit/x", "a/d/shadowed"):
            v3.put(upstream, f"{PREFIX}/{key}", "1")
        wait_until_current(gateway)
        watch = open_watch(gateway.port, "/v2/keys/after?wait=true")
        watch.wait_head()
        upstream.restart()
        wait_until_current(gateway)
        write(gateway, "after", "1")
        assert read_events(watch, 1)[0]["node"]["value"] == "1"
        assert "reloading" not in gateway.log()


@pytest.mark.etcd
def test_a_gateway_logs_in_again_after_a_restore(tmp_path):
    with start_server("etcd", ["--enable-v2=false", "--bcrypt-cost=4"]) as upstream:
        v3.add_users(upstream)
        v3.enable_auth(upstream)
        data = upstream.directory / "data"
        upstream.terminate()
        shutil.copytree(data, tmp_path / "backup")
        upstream.start()
        token = v3.log_in(upstream, "root")
        for _ in range(50):
            v3.put(upstream, f"{PREFIX}/key", "discarded", token=token)
        (tmp_path / "password").write_text("root")
        login = ["--user=root", f"--password-file={tmp_path / 'password'}"]
        with Gateway([upstream.endpoint.client_url], login) as gateway:
            gateway.start()
            upstream.kill()
            shutil.rmtree(data)
            shutil.copytree(tmp_path / "backup", data)
            upstream.start()
            wait_until(lambda: "reloading" in gateway.log(), "the comparison")
            wait_until(lambda: get(gateway, "/health").status == 200, "health")


@each_upstream
def test_a_compaction_just_after_the_copys_revision_ends_no_watch(kind):
    with linked_gateway(kind, is_large=False) as (upstream, _, gateway):
        write(gateway, "key", "1")
        watch = open_watch(gateway.port, "/v2/keys/after?wait=true")
        watch.wait_head()
        v3.post_v3(upstream, "kv/compaction", revision=v3.put(upstream, "elsewhere", ""))
        revision = revision_of(upstream)
        wait_until(lambda: revision_of(upstream) > revision, "the gateway's put")
        wait_until_current(gateway)
        upstream.restart()
        wait_until_current(gateway)
        write(gateway, "after", "1")
        assert read_events(watch, 1)[0]["node"]["value"] == "1"
