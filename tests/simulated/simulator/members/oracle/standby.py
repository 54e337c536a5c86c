"""Checks what a standby says about itself, and what it has, against its source's states."""

import re

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.oracle.stores import summarize_state, summarize_store
from tests.simulated.simulator.system.clock import SECOND

FRESH_SECONDS = 1
"""A lag up to this is reported as 0."""

_METRIC = re.compile(r"^vard_standby_(\w+).* (\S+)$", re.MULTILINE)


def check_status(world, status, asked_at):
    """The source must not have been replaced."""
    is_false_alarm = status["state"] == "stopped" or "hashes differ" in status["problem"]
    require(not is_false_alarm, "the_standby_keeps_following", status)
    source = world.v3.source
    if status["state"] == "promoted" or source is None:
        return
    revisions = (status[name] for name in ("revision", "source_revision", "verified_revision"))
    require(max(revisions) <= source.state.latest.number, "status_is_true", status)
    is_working = status["state"] == "following" and status["verified_revision"]
    require(is_working or not status["healthy"], "status_is_true", status)
    behind = status["source_revision"] - status["revision"]
    require(status["lag_revisions"] == behind >= 0, "status_is_true", status)
    if status["revision"] > 1:
        lag = max(status["lag_seconds"], FRESH_SECONDS) * SECOND + world.clock_error
        due = world.v3.latest_at(world.source.branch, asked_at - lag)
        require(not due or due.state.latest.number <= status["revision"], "status_is_true", status)


def check_metrics(text, status):
    """`status` was taken just before, and the standby has copied nothing since."""
    values = dict(_METRIC.findall(text.decode()))
    is_true = float(values.get("lag_seconds", 0)) >= status["lag_seconds"]
    is_true &= status["healthy"] or values.get("failing") == "1"
    require(is_true, "status_is_true", f"{values}, but {status}")


def differences(world, replica):
    """Names the parts that a member of the standby does not have as its source has them now."""
    found = summarize_store(replica.mvcc)
    expected = summarize_state(world.v3.source.state)
    for each in (found, expected):
        each["compacted"] = max(1, each["compacted"])  # Nothing shows a compaction of revision 1.
    return [name for name in found if name != "alarms" and found[name] != expected[name]]
