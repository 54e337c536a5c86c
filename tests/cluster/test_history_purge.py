"""Old values that must not be kept: --history-exclude, and `vardctl history purge`."""

from __future__ import annotations

import json

import msgspec

from tests.cluster.client import agree, get, value_of, wait_until, write
from tests.cluster.test_history import ask, past, then
from tests.ctl.in_process import run
from tests.harness import v3
from tests.harness.cluster import running_cluster
from tests.harness.processes import Server, start_server

SECRET = "/registry/secrets/default/token"


def files_with(server: Server, text: str) -> list[str]:
    files = (path for path in (server.directory / "data").rglob("*") if path.is_file())
    return [path.name for path in files if text.encode() in path.read_bytes()]


def overwrite_in_both_apis(server: Server, key: str, old: str) -> int:
    """Give a key the value `old`, then another, and compact; returns the revision of `old`."""
    for value in (old, "new"):
        write(server, key.lstrip("/"), value)
        revision = v3.put(server, key, value)
    assert "error" not in v3.ask(server, "kv/compaction", revision=revision, physical=True)
    return revision - 1


def status_of(server: Server, **inquiry: object) -> int:
    with server.connect() as connection:
        return connection.request("POST", "/vard/history", {}, msgspec.json.encode(inquiry)).status


def test_no_history_of_secrets_is_kept_served_or_backed_up() -> None:
    with start_server("vard", ["--history-exclude="]) as server:
        # As a version without the flag has left it.
        v3.put(server, SECRET, "stored-earlier")
        overwrite_in_both_apis(server, SECRET, "first")
        assert ("put", b"stored-earlier") in past(server, SECRET.encode(), 3)
        server.terminate()
        server.extra_flags = ()
        server.start()
        overwrite_in_both_apis(server, "/registry/pods/b", "of-a-pod")
        revision = v3.put(server, SECRET, "stored-later")
        overwrite_in_both_apis(server, SECRET, "second")
        overwrite_in_both_apis(server, "/registry/pods/a", "of-a-pod")
        assert past(server, SECRET.encode(), 3) == [("put", b"new")]
        assert [value for _, value in past(server, SECRET.encode(), 2)] == [b"new"]
        backup = get(server, "/vard/backup").body
        assert [text in backup for text in (b"stored-earlier", b"stored-later")] == [False] * 2
        assert ("put", b"of-a-pod") in past(server, b"/registry/pods/a", 3)
        # To say that it did not exist would have `vardctl restore` delete it.
        assert status_of(server, key=SECRET.encode(), then=revision) == 404
        assert SECRET.encode() not in then(server, b"/registry/", 3, then=revision, below=True)
        assert ask(server, b"/registry/", 3, then=revision, below=True)["unknown"]


def test_after_a_purge_the_bytes_are_on_no_member() -> None:
    with running_cluster("vard", 3, ["--snapshot-count=20"]) as cluster:
        leader, (follower, down) = cluster.leader(), cluster.followers()
        for number in range(15):
            overwrite_in_both_apis(leader, f"/app/{number % 3}", f"leaked-{number}" * 40 * number)
        overwrite_in_both_apis(leader, "/other", "harmless")
        agree(cluster.servers)
        for server in cluster.servers:
            assert len(past(server, b"/app/0", 3)) == 10
            assert files_with(server, "leaked-")
        down.kill()
        ran = run(follower, "history", "purge", "/app/", "--yes", "--wait=0.1")
        assert ran.status == 5
        assert f"{down.endpoint.name}: " in ran.err
        down.start()
        for server in cluster.servers:
            wait_until(lambda: "purged history is erased" in server.log(), "it has erased")  # noqa: B023
        for server in cluster.servers:
            assert files_with(server, "leaked-") == []
            assert b"leaked-" not in get(server, "/vard/backup").body
        follower.restart()
        write(leader, "app/0", "newer")
        agree(cluster.servers)
        for server in cluster.servers:
            assert past(server, b"/app/1", 3) == [("put", b"new")]
            assert [value for _, value in past(server, b"/app/0", 2)] == [b"newer", b"new"]
            assert ("put", b"harmless") in past(server, b"/other", 3)
            assert status_of(server, key=b"/app/1", api=2, then=9) == 404
            assert (
                json.loads(get(server, "/v2/keys/app?wait=true&waitIndex=9").body)["errorCode"]
                == 401
            )
        assert follower.log().count("purged history is erased") == 1


def test_the_command_asks_first_needs_root_and_leaves_a_key_named_purge_alone() -> None:
    with start_server("vard") as server:
        for value in ("old-value", "new"):
            write(server, "purge", value)
        refused = run(server, "history", "purge")
        assert (refused.status, "add --yes" in refused.err) == (1, True)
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
        v3.protect(server)
        for who in ([], ["--username=u:u"]):
            assert "Insufficient credentials" in run(server, *who, "history", "purge", "--yes").err
        assert files_with(server, "old-value")
        ran = run(server, "--username=root:root", "history", "purge", "--yes")
        assert (ran.status, ran.out) == (0, "purged the history of all keys\ndefault: erased\n")
        assert (files_with(server, "old-value"), value_of(server, "purge")) == ([], "new")
