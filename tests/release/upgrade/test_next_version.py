"""Checks a rolling upgrade: a new log command is rejected until all members support
it."""

import json

from tests.harness.clients.load import writing
from tests.harness.clients.v2 import get, wait_converged
from tests.harness.clients.wire import request_bytes
from tests.harness.servers.processes import Server
from tests.harness.servers.stable_clusters import stable_cluster
from tests.harness.waiting import wait_until

OLD = "vard_http"
NEXT = "tests.release.upgrade.next_version"


def install(server: Server, version: str) -> None:
    """Restarts a member with another version."""
    server.terminate()
    server.module = version
    server.start()


def append(server: Server, word: str) -> tuple[int, str]:
    """Uses the next version's new command, and returns the response's status and message."""
    with server.connect() as connection:
        connection.send(request_bytes("PUT", "/lists", {}, word.encode()))
        response = connection.read("PUT")
        return response.status, json.loads(response.body)["message"]


def appended(server: Server) -> str:
    """Returns the words in the member's copy of the replicated list."""
    return json.loads(get(server, "/lists").body)["message"]


def test_a_cluster_is_upgraded_one_by_one_and_back_under_writes() -> None:
    with stable_cluster() as cluster:
        first, second, third = servers = cluster.servers
        with writing(servers) as load:
            for server in (first, second):
                install(server, NEXT)
                status, reason = append(server, "early")
                assert status == 409
                assert "does not know 'lists 9.1.0' yet" in reason
                load.wait_for(5)
            install(second, OLD)  # a downgrade works while the log has no new command
            load.wait_for(5)
            for server in (second, third):
                install(server, NEXT)
            wait_until(lambda: append(first, "a")[0] == 200, "all members support the command")
            wait_until(lambda: appended(second) == "a", "the second member has applied it")
            assert append(second, "b") == (200, "2")
            load.wait_for(5)

            third.terminate()
            third.module = OLD
            third.spawn()
            assert third.wait_end() == 1
            assert "install vard_http 9.1.0 or later on this member" in third.log()
            third.module = NEXT
            third.start()
            load.wait_for(5)
        wait_converged(servers)
        assert [appended(server) for server in servers] == ["a b"] * 3
        load.assert_no_write_lost(servers)
