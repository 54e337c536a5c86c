"""How /metrics and /debug/vars of vard_http and etcd are parsed."""

import json
from typing import Any

import pytest

from vard_http._monitoring.diagnosis.metrics import (
    NO_LEADER,
    Exposition,
    MemberMetrics,
    RaftStatus,
    build_member_metrics,
    p99_between,
)

METRICS = """\
# TYPE etcd_disk_wal_fsync_duration_seconds histogram
etcd_disk_wal_fsync_duration_seconds_bucket{disk="a",le="0.001"} 4
etcd_disk_wal_fsync_duration_seconds_bucket{disk="a",le="0.002"} 5
etcd_disk_wal_fsync_duration_seconds_bucket{disk="a",le="+Inf"} 5
etcd_disk_wal_fsync_duration_seconds_bucket{disk="b",le="0.001"} 2
etcd_disk_wal_fsync_duration_seconds_bucket{disk="b",le="0.002"} 3
etcd_disk_wal_fsync_duration_seconds_bucket{disk="b",le="+Inf"} 4
etcd_disk_wal_fsync_duration_seconds_sum 0.05
etcd_disk_wal_fsync_duration_seconds_count 9
# TYPE etcd_network_active_peers gauge
etcd_network_active_peers{Local="1a",Remote="2a"} 1
etcd_network_active_peers{Local="1a",Remote="3a"} 0
# TYPE etcd_server_version gauge
etcd_server_version{server_version="3.4.23"} 1
"""

STATUS: dict[str, Any] = {
    "id": "1a",
    "term": 7,
    "vote": "1a",
    "commit": 44,
    "lead": "1a",
    "raftState": "StateLeader",
    "applied": 43,
    "progress": {
        "1a": {"match": 44, "next": 45, "state": "StateReplicate"},
        "2a": {"match": 40, "next": 41, "state": "StateProbe"},
    },
    "leadtransferee": "0",
}


def read(metrics: str = METRICS, **changes: Any) -> MemberMetrics:
    status = RaftStatus.parse(json.dumps({"raft.status": STATUS | changes}))
    assert status is not None
    return build_member_metrics(Exposition(metrics), status)


def test_raft_status_is_parsed() -> None:
    metrics = read()
    assert (metrics.id, metrics.role, metrics.leader) == ("1a", "leader", "1a")
    assert (metrics.term, metrics.commit, metrics.applied) == (7, 44, 43)
    assert metrics.match == {"1a": 44, "2a": 40}


@pytest.mark.parametrize(
    ("state", "role"),
    [
        ("StateFollower", "follower"),
        ("StateCandidate", "candidate"),
        ("StatePreCandidate", "candidate"),
        ("StateLeader", "leader"),
    ],
)
def test_raft_states_map_to_roles(state: str, role: str) -> None:
    assert read(raftState=state).role == role


def test_learner_metric_overrides_the_role() -> None:
    assert read(METRICS + "etcd_server_is_learner 1\n", raftState="StateFollower").role == "learner"


def test_leader_id_zero_means_no_leader() -> None:
    assert read(lead="0").leader == NO_LEADER


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ((100,), 0.00099),
        ((0, 100), 0.00199),
        ((98, 98, 98, 100), 0.006),
        ((1, 1, 100), 0.004),
        ((19,), None),
        ((), None),
    ],
)
def test_p99_is_interpolated_within_its_bucket(
    counts: tuple[int, ...], expected: float | None
) -> None:
    """The buckets end at 1, 2, 4 and 8 ms. Samples with different labels are summed."""
    bounds = ("0.001", "0.002", "0.004", "0.008", "+Inf")
    filled = [*counts, *[counts[-1]] * (len(bounds) - len(counts))] if counts else []
    lines = [
        f'h_bucket{{of="{half}",le="{bound}"}} {count / 2}\n'
        for half in "ab"
        for bound, count in zip(bounds, filled, strict=False)
    ]
    p99 = p99_between({}, Exposition("# TYPE h histogram\n" + "".join(lines)).buckets("h"))
    assert p99 == (expected and pytest.approx(expected, rel=0.01))


def test_peer_connections_are_parsed() -> None:
    assert read().connected == {"2a": True, "3a": False}


@pytest.mark.parametrize(
    ("more", "version"),
    [("", "etcd 3.4.23"), ('vard_build_info{version="0.1.0"} 1\n', "vard_http 0.1.0")],
)
def test_version_names_the_server(more: str, version: str) -> None:
    assert read(METRICS + more).version == version


def test_missing_metrics_are_unknown() -> None:
    metrics = read("")
    assert (metrics.fsync_seconds, metrics.quota, metrics.version) == (None, None, "")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "line 1 column 1"),
        ("[]", "not a JSON object"),
        ('{"raft.status":', "line 1 column 16"),
        ('{"raft.status":{"id":"1a"}}', "raft.status without 'term'"),
    ],
)
def test_invalid_debug_vars_are_rejected(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        RaftStatus.parse(text)


@pytest.mark.parametrize("text", ["{}", '{"raft.status":{}}', '{"raft.status":null}'])
def test_member_may_have_no_status_yet(text: str) -> None:
    assert RaftStatus.parse(text) is None


def test_invalid_metrics_are_rejected() -> None:
    with pytest.raises(ValueError, match="html"):
        Exposition("<html>no metrics</html>")
