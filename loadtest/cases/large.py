"""Measures how long a member with a large store takes to restart and to be copied."""

import json
import time
from collections.abc import Sequence
from contextlib import suppress

from loadtest.case import Bench, Group, Row, Turns
from loadtest.client import RequestFailed, request_ok
from loadtest.cluster import Cluster, Member
from loadtest.workloads import WorkloadFailed, workloads

KEYS = 400_000

# With so many entries and snapshots, neither server keeps a log that a new member could replay.
_KEYS_PER_TXN = 50
_FLAGS = (f"--quota-backend-bytes={8 << 30}", "--snapshot-count=1000")

_TIMEOUT_SECONDS = 300.0
_POLL_SECONDS = 0.1

_COUNT_ALL = json.dumps(
    {"key": "AA==", "range_end": "AA==", "count_only": True, "serializable": True}
)
"""The range from a zero byte to a zero byte, here in base64, means all keys."""


def fill_v3(cluster: Cluster, keys: int, *, value_bytes: int) -> None:
    """Creates keys with random values. Raises WorkloadFailed."""
    flags = [f"-new-keys={keys}", f"-value-bytes={value_bytes}", f"-keys-per-txn={_KEYS_PER_TXN}"]
    result = workloads().run("sizing-fill", cluster, _TIMEOUT_SECONDS, flags)
    if result.errors:
        raise WorkloadFailed(result.first_error)


def _run(bench: Bench, rows: Sequence[str]) -> Turns:
    with bench.cluster(size=1, flags=_FLAGS) as cluster:
        fill_v3(cluster, KEYS, value_bytes=2000)
        if "large-restart" in rows:
            yield bench.measurement("large-restart", cluster.restart(_TIMEOUT_SECONDS))
        if "large-join" in rows:
            yield bench.measurement("large-join", _join(cluster))


def _join(cluster: Cluster) -> float:
    """Returns the seconds from the start of an empty member until it serves all keys."""
    expected = _count_keys(cluster.members[0])
    learner = cluster.add_learner()
    began = time.monotonic()
    while learner.alive and time.monotonic() - began < _TIMEOUT_SECONDS:
        with suppress(RequestFailed):
            if _count_keys(learner) == expected:
                return time.monotonic() - began
        time.sleep(_POLL_SECONDS)
    raise learner.start_failure("has not caught up")


def _count_keys(member: Member) -> int:
    return int(request_ok(member.port, "POST", "/v3/kv/range", _COUNT_ALL).json().get("count", 0))


GROUPS = (
    Group(
        "large",
        "v3",
        (
            Row("large-restart", "Restart with 400,000 keys of 2 KB", "s"),
            Row("large-join", "A new member catches up with them", "s"),
        ),
        _run,
    ),
)
