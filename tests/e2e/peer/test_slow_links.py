"""Tests that a member catches up through a router that `tc` limits."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.clients.v3 import get, post_v3, put, to_base64
from tests.harness.servers.namespaces import SlowLink, needs_namespaces
from tests.harness.waiting import wait_until

pytestmark = needs_namespaces

VALUE = "v" * 1_000_000
VALUES = 6


@pytest.mark.parametrize("needs_snapshot", [False, True], ids=["entries", "snapshot"])
def test_values_that_each_take_most_of_an_election_timeout_are_sent_once(needs_snapshot):
    with SlowLink() as link, link.members(near=2, far=1) as (one, two, remote):
        for founder in (one, two, remote):
            founder.spawn()
        for founder in (one, two, remote):
            founder.wait_ready()
        remote.terminate()
        # Failed writes fill the log until it is compacted, but add nothing to the data.
        for _ in range(52 if needs_snapshot else 0):
            with one.connect() as connection:
                form = {"Content-Type": "application/x-www-form-urlencoded"}
                body = f"prevExist=true&value={VALUE}".encode()
                assert connection.request("PUT", "/v2/keys/k", form, body).status == 404
        for number in range(VALUES):
            put(one, str(number), VALUE)
        link.limit(10_000_000)
        remote.start()
        assert get(remote, str(VALUES - 1), serializable=True) == VALUE
        assert ("snapshot installed" in remote.log()) == needs_snapshot
        assert link.bytes_from(link.near) < 1.2 * VALUES * len(VALUE)


@pytest.mark.parametrize("at", ["leader", "followers"])
def test_a_link_that_drops_to_10_mbit_causes_no_election(at):
    with SlowLink() as link, link.members(near=1, far=2) as members:
        leader, *followers = members
        leader.extra_flags += ("--leader-priority=200",)
        for member in members:
            member.spawn()
        for member in members:
            member.wait_ready()

        def leads():
            status = post_v3(leader, "maintenance/status")
            return status.get("leader") == status["header"]["member_id"] and status["raftTerm"]

        def write(member):
            return post_v3(member, "kv/put", key="aw==", value=to_base64(VALUE))

        wait_until(leads, "the near member to lead")
        writers = [leader] if at == "leader" else followers
        for member in writers * 4:
            write(member)
        term = leads()
        link.limit(10_000_000)
        with ThreadPoolExecutor() as pool:
            for response in pool.map(write, writers):
                assert "error" not in response
        assert leads() == term
