"""Replays the v2 golden records through a gateway to a server that has only v3.

That server is the etcd on the PATH, or vard_http if `GATEWAY_BEHIND=vard` is set.
"""

import os
import re
from collections.abc import Mapping, Set
from typing import Final

import pytest

from tests.e2e.conformance.gateway import replay_through_gateway
from tests.e2e.conformance.golden import Request, load
from tests.harness.servers.processes import Kind

pytestmark = pytest.mark.ci

UPSTREAM: Final[Kind] = "vard" if os.environ.get("GATEWAY_BEHIND") == "vard" else "etcd"

KNOWN_DIFFERENCES: Final[Mapping[str, Set[int]]] = {
    # v3 limits a value to 1.5 MB.
    "body-size": {1, 2, 5},
    # A POST never collides with an existing key, so the later indexes differ.
    "in-order": set(range(16, 27)),
    # The members are the gateways, and cannot be changed.
    "members": {1, 2, 3, 34, 35, 42, 43, 45, 46, 47, 49, 53, 54},
    "members-add-lose-quorum": {*range(1, 9), 10},
    "auth-enable": {19, 20, 27},
    "stats-self-leader": {1, 2, 19},
    # The users and roles that v2 should have created are missing, and so are their indexes.
    "auth-users": {24, 26, 27, 32, 33, 44, 47, 50, 51, 56, 57},
    "auth-roles": {31, 32, 36},
    # Permissions are v3's: they depend on the keys accessed, not on how a request spells them.
    "auth-permissions": {11, 13, 17, 18, 25, 26, 29, 30, 35, 37, 48, 49, 56, 61},
    # There is no /metrics, and no /debug/vars.
    "misc-endpoints": {10, 11, 12},
    # /v2/stats/store counts the gateway's attempts.
    "stats-store": {*range(1, 78, 2), 68, 78},
    "ttl-expiry": {23},
    # A TTL ends in 2109 at the latest.
    "ttl-set": {13, 14, 22},
    # The event history starts with the first key, while etcd's has three internal events first.
    "watch-index-cleared": {5, 8, 9, 10},
}
"""Lists the steps of each scenario that differ as docs/guides/gateway.md describes."""


def _changes_users(request: Request) -> bool:
    return request.method in ("PUT", "DELETE") and request.path.startswith("/v2/auth/")


@pytest.mark.etcd
@pytest.mark.parametrize("name", sorted(load()))
def test_a_gateway_responds_as_recorded(name: str) -> None:
    scenario = load()[name]
    changes = {step.step for step in scenario.steps if _changes_users(step.request)}
    expected = KNOWN_DIFFERENCES.get(name, set())
    mismatches = replay_through_gateway(scenario, UPSTREAM)
    rejected = {
        mismatch.step.step
        for mismatch in mismatches
        if re.search("got 403$|belong to the v3 API", mismatch.what)
    }
    assert rejected == changes
    differing = {mismatch.step.step for mismatch in mismatches} - rejected
    assert differing == expected, "\n".join(str(mismatch) for mismatch in mismatches)
