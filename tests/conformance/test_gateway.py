"""The recorded exchanges of etcd 3.4.23, replayed through a gateway to an etcd that has only v3.

That is the one on the PATH, or vard_http with `GATEWAY_BEHIND=vard`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Set
from typing import Final

import pytest

from tests.conformance.gateway import replay_through_gateway
from tests.conformance.golden import Request, load
from tests.harness.processes import Kind

BEHIND: Final[Kind] = "vard" if os.environ.get("GATEWAY_BEHIND") == "vard" else "etcd"

DIFFERENT: Final[Mapping[str, Set[int]]] = {
    # A value has at most 1.5 MB.
    "body-size": {1, 2, 5},
    # POST never meets a key that is there already; what comes after has other indexes.
    "in-order": set(range(16, 27)),
    # The members are the gateways, and cannot be changed.
    "members": {1, 2, 3, 34, 35, 42, 43, 45, 46, 47, 49, 53, 54},
    "members-add-lose-quorum": {*range(1, 9), 10},
    "auth-enable": {19, 20, 27},
    "stats-self-leader": {1, 2, 19},
    # Users and roles that v2 was to make are not there, nor the indexes of that.
    "auth-users": {24, 26, 27, 32, 33, 44, 47, 50, 51, 56, 57},
    "auth-roles": {31, 32, 36},
    # Rights are those of v3: they go by the keys that are touched, not by how a request names them.
    "auth-permissions": {11, 13, 17, 18, 25, 26, 29, 30, 35, 37, 48, 49, 56, 61},
    # There is no /metrics, and no /debug/vars.
    "misc-endpoints": {10, 11, 12},
    # /v2/stats/store counts what the gateway tried.
    "stats-store": {*range(1, 78, 2), 68, 78},
    "ttl-expiry": {23},
    # A TTL ends in 2109 at the latest.
    "ttl-set": {13, 14, 22},
    # History begins with the first key, where etcd's has three events of its own before it.
    "watch-index-cleared": {5, 8, 9, 10},
}
"""By scenario: the steps whose answers differ, as docs/gateway.md says."""


def _changes_users(request: Request) -> bool:
    return request.method in ("PUT", "DELETE") and request.path.startswith("/v2/auth/")


@pytest.mark.etcd
@pytest.mark.parametrize("name", sorted(load()))
def test_a_gateway_answers_as_recorded(name: str) -> None:
    differing = replay_through_gateway(load()[name], BEHIND)
    changes = {step.step for step in load()[name].steps if _changes_users(step.request)}
    refused = {
        each.step.step for each in differing if re.search("got 403$|of the v3 API", each.what)
    }
    assert refused == changes
    unexpected = ({each.step.step for each in differing} - refused) ^ DIFFERENT.get(name, set())
    assert not unexpected, "\n".join(str(each) for each in differing)
