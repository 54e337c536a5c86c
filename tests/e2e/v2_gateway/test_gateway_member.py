"""Tests of --v2-data=v3:PREFIX, with which members serve v2 from their own v3 store."""

from collections.abc import Sequence

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import list_keys, read_events, value_of, write
from tests.harness.clients.wire import open_watch
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from vard_http._config.setting import KINDS

V2_ON_V3 = "--v2-data=v3:/legacy"


@pytest.mark.ci
def test_both_apis_of_all_members_have_the_same_keys() -> None:
    with stable_cluster(V2_ON_V3) as cluster:
        first, second, third = leader_first(cluster)
        watch = open_watch(second.port, "/v2/keys/app?wait=true&recursive=true&stream=true")
        watch.wait_head()
        write(first, "app/config", "v2")
        assert v3.get(third, "/legacy/app/config") == "v2"
        v3.put(third, "/legacy/app/config", "v3")
        assert [event["node"]["value"] for event in read_events(watch, 2)] == ["v2", "v3"]
        second.restart()
        assert value_of(second, "app/config", quorum=True) == "v3"


def start_failure(server: Server, flags: Sequence[str]) -> str:
    """Restarts a member with flags that it must reject, and returns its last log line."""
    server.kill()
    server.extra_flags = tuple(flags)
    server.spawn()
    assert server.wait_end() == 1
    assert "Traceback" not in server.log()
    return server.log().splitlines()[-1]


def test_a_member_does_not_start_if_the_flag_would_hide_existing_keys() -> None:
    with start_server("vard", [V2_ON_V3]) as server:
        write(server, "a", "1")
        assert f"have {V2_ON_V3}" in start_failure(server, [])
        server.extra_flags = ("--v2-data=own",)
        server.start()
        assert value_of(server, "a") is None
        write(server, "a", "2")
        write(server, "b/_locks/x", "2")
        failure = start_failure(server, [V2_ON_V3])
        assert all(text in failure for text in ("move them", "(/a, /b)", "hidden /b/_locks:"))


@pytest.mark.parametrize("text", ["v3", "v3:", "v3:legacy", "v3:/a//b", "v2"])
def test_an_invalid_v2_data_value_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid value"):
        KINDS["v2-data"].parse(text)


def test_a_large_change_decoded_off_the_event_loop_stays_in_order() -> None:
    with start_server("vard", [V2_ON_V3, "--max-txn-ops=3000"]) as server:
        puts = [{"request_put": {"key": v3.to_base64(f"/legacy/d/{n}")}} for n in range(3000)]
        v3.post_v3(server, "kv/txn", success=puts)
        assert value_of(server, "d/2999", quorum=True) == ""
        v3.post_v3(
            server, "kv/deleterange", key=v3.to_base64("/legacy/d/"), range_end=v3.to_base64("/m")
        )
        write(server, "d/1", "after")
        assert list_keys(server).keys() == {"d/1"}
