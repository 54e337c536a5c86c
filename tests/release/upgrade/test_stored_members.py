"""Starts a member on directories in which an earlier release has left something unusual."""

import json
import re
from base64 import b64decode
from pathlib import Path

import pytest

from tests.harness.clients import v3, vardctl
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v2 import list_keys
from tests.harness.samples.upgrade_data import KEYS, differences, observe, old_row_count
from tests.harness.servers.repairs import failure_of
from tests.harness.servers.stored_data import stored_member
from tests.harness.waiting import wait_until
from vard_http._protobuf import administration as admin
from vard_http._protobuf.messages import Headed, PutRequest, RangeRequest, RangeResponse


def kill_after_first_write(server):
    """Starts a member, and kills it as soon as it has changed its database file."""
    file = server.directory / "data" / "vard.db"
    modified = file.stat().st_mtime_ns
    server.spawn()
    wait_until(lambda: file.stat().st_mtime_ns != modified, "the database is changed")
    server.kill()


def is_migrated(server):
    """Restarts a member, and returns whether it had migrated all rows."""
    server.terminate()
    remaining = old_row_count(server)
    server.start()
    return not remaining


def query_history(server, key, **query):
    body = json.dumps({"key": v3.to_base64(key), **query}).encode()
    with server.connect() as connection:
        return json.loads(connection.request("POST", "/vard/history", {}, body).body)


def read_changes(server, key):
    """Returns the revision and the value of each change of a key, the latest first."""
    page = query_history(server, key, whole=True)
    changes = page["changes"]
    while page["more"]:
        page = query_history(server, key, whole=True, before=changes[-1]["revision"])
        changes += page["changes"]
    return [(change["revision"], decode(change.get("value"))) for change in changes]


def wrong_moments(server, moments, *, may_be_unknown=False):
    """Returns the moments for which the history has other values than were written.

    `moments` pairs a revision or a time with all values then. The last has the present ones.
    """
    _, present = moments[-1]
    wrong = []
    for moment, expected in moments:
        response = query_history(server, "/app/", below=True, **moment)
        if may_be_unknown and "does not go back" in response.get("message", ""):
            continue
        past = {decode(each["key"]): decode(each["value"]) for each in response["keys"]}
        if {key: value for key, value in (present | past).items() if value is not None} != expected:
            wrong.append(moment)
    return wrong


def decode(text):
    return None if text is None else b64decode(text).decode()


def wait_for_keys(server, count):
    keys = {f"k{number}" for number in range(count)}
    wait_until(lambda: set(list_keys(server)) == keys, "all keys")


def test_the_data_of_0_1_reads_the_same_after_an_interrupted_upgrade():
    with stored_member("0.1.0-killed", ["--snapshot-count=10"]) as (server, facts):
        kill_after_first_write(server)
        server.start()
        assert list_keys(server) == facts["keys"]


def test_the_data_of_0_5_reads_the_same_after_an_interrupted_upgrade():
    """It has auth, and a deletion at the compaction revision, for which 0.5 keeps no row."""
    flags = ["--snapshot-count=30", "--unauthenticated-api=v2"]
    with stored_member("0.5.0-killed", flags) as (server, facts):

        def changed_reads():
            observed = observe(server, facts["times"], v3.log_in(server, "root"))
            return differences(facts["observed"], observed)

        for _ in range(3):
            kill_after_first_write(server)
        server.start()
        assert changed_reads() == []
        wait_until(lambda: is_migrated(server), "the old rows are migrated")
        assert changed_reads() == []


def test_the_history_that_0_5_stored_out_of_order_is_read_in_order():
    """Its compactions record the rows that are still in memory before the older ones on disk."""
    with stored_member("0.5.0-history-out-of-order") as (server, facts):
        server.start()
        before = facts["observed"]
        after = observe(server, facts["times"])
    for key in KEYS:
        _, expected = before["changes", 3, key]
        _, actual = after["changes", 3, key]
        assert actual["changes"] == expected["changes"]
    assert [name for name in differences(before, after) if name[0] in ("then", "at")] == []


@pytest.mark.parametrize("name", ["0.5.0-transactions-1", "0.5.0-transactions-2"])
def test_the_history_of_transactions_that_change_a_key_several_times(name):
    with stored_member(name) as (server, facts):
        server.start()
        assert wrong_moments(server, facts["moments"]) == []
        assert {key: read_changes(server, key) for key in facts["changes"]} == facts["changes"]


def test_a_gap_in_the_history_of_0_5_yields_no_wrong_value():
    """The size limit has removed what was stored first, which is not what happened first."""
    with stored_member("0.5.0-history-with-gap", ["--history-bytes=2500000"]) as (server, facts):
        server.start()
        assert wrong_moments(server, facts["moments"], may_be_unknown=True) == []
        for key, changes in facts["changes"].items():
            listed = read_changes(server, key)
            assert listed
            assert listed == changes[: len(listed)]


def test_the_history_of_0_5_is_found_under_a_prefix_without_an_end():
    key = "/w=="  # The byte 0xFF, which cannot be incremented.
    with stored_member("0.5.0-key-0xff") as (server, facts):
        server.start()
        with server.connect() as connection:
            query = json.dumps({"key": key, "below": True, "then": facts["revision"] - 1})
            response = connection.request("POST", "/vard/history", {}, query.encode())
    assert v3.to_base64("first") in response.body.decode()


def test_a_directory_on_which_0_7_stops_at_every_start_is_served():
    """Its log has writes by a user whose name is no UTF-8, and a learner with a URL of 600 kB."""
    latin_1_name = "jürgen".encode("latin-1").decode(errors="surrogateescape")
    with stored_member("0.7.0-latin-1-user") as (server, _):
        server.start()
        with Rpc(server) as rpc:
            request = admin.AuthenticateRequest(latin_1_name, "pw")
            login = rpc.call("Auth/Authenticate", request, admin.AuthenticateResponse)
        with Rpc(server, login.token) as rpc:
            assert rpc.call("KV/Range", RangeRequest(b"k"), RangeResponse).count == 1
            for _ in range(2):
                rpc.call("KV/Put", PutRequest(b"k", bytes(1_200_000)), Headed)
        assert "leader" in vardctl.run(server, "--timeout=60s", "status").out


def test_a_release_that_ignores_the_commit_record_may_have_run_last():
    with stored_member("0.10.0-after-0.13.0") as (server, facts):
        server.start()
        wait_for_keys(server, facts["keys"])


@pytest.mark.ci
@pytest.mark.parametrize("name", ["0.10.0-leftover-record-1", "0.10.0-leftover-record-30"])
def test_a_commit_record_that_a_rollback_has_left_over_is_named(name):
    """0.10 has gone on from a copy of its own files, and has ended in an earlier term."""
    with stored_member(name) as (server, facts):
        message = failure_of(server)
        assert "damaged" not in message
        (leftover,) = re.findall(r"(\S+) is left over from the newer ones: delete it", message)
        Path(leftover).unlink()
        server.start()
        wait_for_keys(server, facts["keys"])
