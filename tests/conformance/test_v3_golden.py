"""What etcd 3.4.23 answered over gRPC and as JSON, replayed against vard_http and etcd itself."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from tests.conformance.v3golden import load, replay

NOT_HERE = {"v2v3": "--v2-data takes the place of this mode, with other keys and with TTLs"}
"""Scenarios that are left out."""

CLOSED_SINCE = "as in 3.4.42, whoever is not known may not"
DEPARTURES: Mapping[str, Mapping[int, str]] = {
    "cluster-learner": {10: "a learner whose URLs change stays one, as since 3.5.31"},
    "auth-kv": dict.fromkeys((56, 57), "as in 3.4.42, only root may compact"),
    "auth-txn": {
        18: "what a put returns must be allowed to be read",
        21: "within a transaction within a transaction permissions count, too",
        22: "the same",
        27: "step 18 would have made a revision",
    },
    "maint-alarm-nospace": dict.fromkeys((26, 27, 32), "as in 3.5.33, all puts count"),
    "auth-watch": dict.fromkeys((17, 19, 23), "a range without end needs a permission for it"),
    "auth-lease": dict.fromkeys((11, 12, *range(22, 28), 30, 31, 33, 34), CLOSED_SINCE),
    "auth-admin": {
        **dict.fromkeys((20, 24, 25, 26, 77, 82, 83), CLOSED_SINCE),
        44: "as in 3.4.42, only root may move the leader",
        67: "a snapshot has another size",
    },
}
"""Steps that would be answered otherwise on purpose, and are left out."""


@pytest.mark.parametrize("name", [name for name in load() if name not in NOT_HERE])
def test_vard_answers_as_recorded(name: str) -> None:
    assert replay("vard", name, DEPARTURES.get(name, {}).keys()) == []


@pytest.mark.etcd
@pytest.mark.parametrize("name", ["kv-basic", "watch-basic", "lease-keepalive"])
def test_etcd_still_answers_as_recorded(name: str) -> None:
    assert replay("etcd", name) == []
