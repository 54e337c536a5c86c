"""Tests that a member catches up through a router that `tc` limits."""

import pytest

from tests.harness.clients.v3 import get, put
from tests.harness.servers.namespaces import SlowLink, needs_namespaces

pytestmark = needs_namespaces

VALUE = "v" * 1_000_000
VALUES = 6


@pytest.mark.parametrize("needs_snapshot", [False, True], ids=["entries", "snapshot"])
def test_values_that_each_take_most_of_an_election_timeout_are_sent_once(needs_snapshot):
    with SlowLink() as link, link.members(near=2, far=1) as (one, two, remote):
        two.spawn()
        one.spawn()
        one.wait_ready()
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
