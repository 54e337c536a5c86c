"""`vardctl member` shows why the server rejects a change that would cost the quorum."""

import re

import pytest

from tests.harness.clients.vardctl import run_with_environment
from vard_http.embed import Cluster


@pytest.mark.parametrize("api", [pytest.param("--v2", marks=pytest.mark.ci), "--v3"])
def test_a_removal_names_the_member_that_has_just_failed(api):
    with Cluster(election_timeout=1000) as cluster:
        leader = cluster.leader
        asked, failed = (server for server in cluster if server is not leader)

        def member(*arguments):
            return run_with_environment(
                ["--endpoints", asked.endpoint, api, "member", *arguments], {}
            )

        ids = {name: id for id, name in re.findall(r"(\w+): name=(\S+)", member("list").out)}
        failed.stop()
        rejected = member("remove", ids[leader.name])
        assert rejected.status == 1
        assert f"unhealthy cluster: no response from {failed.name}," in rejected.err
        assert member("remove", ids[failed.name]).status == 0
