"""Runs `python -m tests.e2e.faults.gateways` briefly."""

import pytest

from tests.e2e.faults.gateways import run


@pytest.mark.etcd
def test_writers_of_both_apis_lose_nothing_while_servers_are_killed() -> None:
    wrong = [verdict for verdict in run("etcd", 4, 1, pause=0.1) if verdict.outcome != "holds"]
    assert not wrong
