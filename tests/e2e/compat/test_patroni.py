"""Runs the Patroni failover scenario, as `make patroni` does."""

import pytest

from tests.e2e.compat import patroni_failover

pytestmark = pytest.mark.ci


@pytest.mark.skipif(
    not patroni_failover.find_postgres_bin(),
    reason="PostgreSQL is not installed (`make patroni` installs it); CI requires it",
)
def test_primary_fails_over_and_survives_a_leader_change_in_the_store() -> None:
    assert patroni_failover.main([]) == 0
