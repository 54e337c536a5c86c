"""Checks that --history-exclude and `vardctl history purge` remove old values."""

import json

import msgspec
import pytest

from tests.e2e.history.queries import changes_of, query_history, values_at
from tests.harness.clients import v3
from tests.harness.clients.v2 import get, value_of, wait_converged, write
from tests.harness.clients.vardctl import run
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until

SECRET = "/registry/secrets/default/token"


def files_with(server: Server, text: str) -> list[str]:
    """Returns the names of the files in the data directory that contain `text`."""
    files = (path for path in (server.directory / "data").rglob("*") if path.is_file())
    return [path.name for path in files if text.encode() in path.read_bytes()]


def overwrite_in_both_apis(server: Server, key: str, old: str) -> int:
    """Sets a key to `old`, overwrites it, and compacts. Returns the v3 revision of `old`."""
    for value in (old, "new"):
        write(server, key.lstrip("/"), value)
        revision = v3.put(server, key, value)
    assert "error" not in v3.post_v3(server, "kv/compaction", revision=revision, physical=True)
    return revision - 1


def status_of(server: Server, **query: object) -> int:
    """Returns the HTTP status of a history query."""
    with server.connect() as connection:
        return connection.request("POST", "/vard/history", {}, msgspec.json.encode(query)).status


@pytest.mark.ci
def test_no_history_of_secrets_is_kept_served_or_backed_up() -> None:
    with start_server("vard", ["--history-exclude="]) as server:
        # This creates the history that a version without the flag would have left.
        v3.put(server, SECRET, "stored-earlier")
        overwrite_in_both_apis(server, SECRET, "first")
        assert ("put", b"stored-earlier") in changes_of(server, SECRET.encode(), 3)
        server.terminate()
        server.extra_flags = ()
        server.start()
        overwrite_in_both_apis(server, "/registry/pods/b", "of-a-pod")
        revision = v3.put(server, SECRET, "stored-later")
        overwrite_in_both_apis(server, SECRET, "second")
        overwrite_in_both_apis(server, "/registry/pods/a", "of-a-pod")
        assert changes_of(server, SECRET.encode(), 3) == [("put", b"new")]
        assert [value for _, value in changes_of(server, SECRET.encode(), 2)] == [b"new"]
        backup = get(server, "/vard/backup").body
        assert [text in backup for text in (b"stored-earlier", b"stored-later")] == [False] * 2
        assert ("put", b"of-a-pod") in changes_of(server, b"/registry/pods/a", 3)
        # If the key were reported as absent at that revision, `vardctl undo` would delete it.
        assert status_of(server, key=SECRET.encode(), then=revision) == 404
        assert SECRET.encode() not in values_at(server, b"/registry/", 3, then=revision, below=True)
        assert query_history(server, b"/registry/", 3, then=revision, below=True)["unknown"]


@pytest.mark.ci
def test_a_purge_erases_the_values_from_every_member() -> None:
    with stable_cluster("--snapshot-count=20") as cluster:
        leader, follower, down = leader_first(cluster)
        for number in range(15):
            overwrite_in_both_apis(leader, f"/app/{number % 3}", f"leaked-{number}" * 40 * number)
        overwrite_in_both_apis(leader, "/other", "harmless")
        wait_converged(cluster.servers)
        for server in cluster.servers:
            assert len(changes_of(server, b"/app/0", 3)) == 10
            assert files_with(server, "leaked-")
        down.kill()
        result = run(follower, "history", "purge", "/app/", "--yes", "--wait=0.1")
        assert result.status == 5
        assert f"{down.endpoint.name}: " in result.err
        down.start()
        for server in cluster.servers:
            wait_until(lambda: "purged history is erased" in server.log(), "the erasure")  # noqa: B023
        for server in cluster.servers:
            assert files_with(server, "leaked-") == []
            assert b"leaked-" not in get(server, "/vard/backup").body
        follower.restart()
        write(leader, "app/0", "newer")
        wait_converged(cluster.servers)
        for server in cluster.servers:
            assert changes_of(server, b"/app/1", 3) == [("put", b"new")]
            assert [value for _, value in changes_of(server, b"/app/0", 2)] == [b"newer", b"new"]
            assert ("put", b"harmless") in changes_of(server, b"/other", 3)
            assert status_of(server, key=b"/app/1", api=2, then=9) == 404
            assert (
                json.loads(get(server, "/v2/keys/app?wait=true&waitIndex=9").body)["errorCode"]
                == 401
            )
        assert follower.log().count("purged history is erased") == 1


def test_purge_needs_confirmation_and_root_and_does_not_shadow_a_key_named_purge() -> None:
    with start_server("vard", ["--unauthenticated-api=v2"]) as server:
        for value in ("old-value", "new"):
            write(server, "purge", value)
        rejected = run(server, "history", "purge")
        assert (rejected.status, "add --yes" in rejected.err) == (1, True)
        assert run(server, "history", "purge", "", "--yes").status == 1
        for key in (["/purge"], ["--", "purge"], ["purge", "-n5"]):
            assert "old-value" in run(server, "history", *key).out
        with server.connect() as connection:
            for kind, body, status in (
                ("text/plain", b'{"prefix": ""}', 415),
                ("application/json", b"{}", 400),
                ("application/json", msgspec.json.encode({"prefix": bytes(5000)}), 400),
            ):
                headers = {"Content-Type": kind}
                assert (
                    connection.request("POST", "/vard/history/purge", headers, body).status
                    == status
                )
        v3.enable_auth(server)
        for credentials in ([], ["--username=u:u"]):
            assert (
                "Insufficient credentials"
                in run(server, *credentials, "history", "purge", "--yes").err
            )
        assert files_with(server, "old-value")
        result = run(server, "--username=root:root", "history", "purge", "--yes")
        assert (result.status, result.out) == (
            0,
            "purged the history of all keys\ndefault: erased\n",
        )
        assert (files_with(server, "old-value"), value_of(server, "purge")) == ([], "new")
