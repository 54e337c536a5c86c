"""`--v2-data=v3:PREFIX`: members serve the v2 API from the keys of their own v3 store."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from tests.cluster.client import events, leaves, value_of, write
from tests.harness import v3
from tests.harness.cluster import running_cluster
from tests.harness.processes import Server, start_server
from tests.harness.wire import open_watch
from vard_http.config.setting import KINDS

FLAG = "--v2-data=v3:/legacy"


def test_both_apis_of_all_members_have_the_same_keys() -> None:
    with running_cluster("vard", 3, [FLAG]) as cluster:
        one, two, three = cluster.servers
        watch = open_watch(two.port, "/v2/keys/app?wait=true&recursive=true&stream=true")
        watch.wait_head()
        write(one, "app/config", "v2")
        assert v3.get(three, "/legacy/app/config") == "v2"
        v3.put(three, "/legacy/app/config", "v3")
        assert [event["node"]["value"] for event in events(watch, 2)] == ["v2", "v3"]
        two.restart()
        assert value_of(two, "app/config", quorum=True) == "v3"


def _refused(server: Server, flags: Sequence[str]) -> str:
    """The last line of a member that has to end by itself."""
    server.kill()
    server.extra_flags = tuple(flags)
    server.spawn()
    assert server.wait_end() == 1
    assert "Traceback" not in server.log()
    return server.log().splitlines()[-1]


def test_a_member_that_looks_for_the_keys_elsewhere_does_not_start() -> None:
    with start_server("vard", [FLAG]) as server:
        write(server, "a", "1")
        assert f"have {FLAG}" in _refused(server, [])
        server.extra_flags = ("--v2-data=own",)
        server.start()
        assert value_of(server, "a") is None
        write(server, "a", "2")
        assert "move them" in _refused(server, [FLAG])


@pytest.mark.parametrize("text", ["v3", "v3:", "v3:legacy", "v3:/a//b", "v2"])
def test_what_is_no_place_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="invalid value"):
        KINDS["v2-data"].parse(text)


def test_a_change_that_is_read_beside_the_event_loop_keeps_its_place() -> None:
    with start_server("vard", [FLAG, "--max-txn-ops=3000"]) as server:
        puts = [{"request_put": {"key": v3.encoded(f"/legacy/d/{n}")}} for n in range(3000)]
        v3.ask(server, "kv/txn", success=puts)
        assert value_of(server, "d/2999", quorum=True) == ""
        v3.ask(server, "kv/deleterange", key=v3.encoded("/legacy/d/"), range_end=v3.encoded("/m"))
        write(server, "d/1", "after")
        assert leaves(server).keys() == {"d/1"}
