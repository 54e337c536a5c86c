"""Checks that a gateway serves only the history that its upstream has now."""

import shutil

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import get, list_keys, read_events, write
from tests.harness.clients.wire import open_watch
from tests.harness.servers.gateway import PREFIX, running_gateways
from tests.harness.waiting import wait_until

each_upstream = pytest.mark.parametrize(
    "kind", [pytest.param("etcd", marks=[pytest.mark.etcd, pytest.mark.ci]), "vard"]
)


def wait_until_current(gateway):
    wait_until(lambda: get(gateway, "/v2/keys?quorum=true").status == 200, "a quorum read")


@each_upstream
@pytest.mark.parametrize("later_writes", [0, 1, 5], ids=["lower", "equal", "higher"])
def test_a_restored_upstream_is_noticed_at_any_revision(kind, later_writes, tmp_path):
    with running_gateways(kind) as (upstream, (gateway,)):
        data = upstream.directory / "data"
        write(gateway, "kept", "1")
        upstream.terminate()
        shutil.copytree(data, tmp_path / "backup")
        upstream.start()
        wait_until_current(gateway)
        v3.put(upstream, f"{PREFIX}/key", "discarded")
        revision = v3.put(upstream, f"{PREFIX}/last", "the same in both histories")
        wait_until(lambda: "last" in list_keys(gateway), "the last write")
        watch = open_watch(gateway.port, "/v2/keys/other?wait=true")
        watch.wait_head()

        gateway.pause()
        upstream.kill()
        shutil.rmtree(data)
        shutil.copytree(tmp_path / "backup", data)
        upstream.start()
        if later_writes:
            while v3.put(upstream, f"{PREFIX}/key", "new") < revision - 1:
                pass
        for _ in range(later_writes):
            v3.put(upstream, f"{PREFIX}/last", "the same in both histories")
        gateway.resume()

        wait_until_current(gateway)
        keys = {key: value for key, (value, _) in list_keys(gateway).items()}
        assert (keys["kept"], keys.get("key")) == ("1", "new" if later_writes else None)
        assert watch.wait_end().body == b""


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
