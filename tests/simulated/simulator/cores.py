"""Runs one seed on Raft cores: it injects faults, then checks that they recover."""

from tests.simulated.simulator.cluster import Cluster
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.failure import build_failure
from tests.simulated.simulator.profiles import PROFILES
from tests.simulated.simulator.result import RunResult
from tests.simulated.simulator.schedule import Schedule

SETTLE_ELECTION_TIMEOUTS = 40
QUIET_ELECTION_TIMEOUTS = 2


def play_cores(
    profile: str,
    seed: int,
    steps: int,
    schedule: Schedule,
    *,
    full_trace: bool = False,
    make: type[Cluster] = Cluster,
) -> RunResult:
    """Runs one seed. Raises SimulationFailed, whose trace is complete if `full_trace` is set."""
    cluster = make(seed, PROFILES[profile], schedule, full_trace)
    try:
        cluster.start()
        cluster.run_with_faults(steps)
        cluster.stop_faults()
        settle(cluster)
        stay_quiet(cluster)
        cluster.checker.finish()
    except Exception as error:
        raise build_failure(cluster.format_trace(), error, profile, seed, steps) from error
    checker = cluster.checker
    return RunResult(
        cluster.scheduler.steps,
        cluster.scheduler.now,
        checker.elections,
        checker.last_committed,
        len(checker.acknowledged),
        checker.reads_served,
        schedule.counts,
        cluster.format_trace() if full_trace else "",
    )


def settle(cluster: Cluster) -> None:
    """Requires a leader, equal states and a new committed write within a bounded virtual time."""
    timeout = cluster.settings.election_timeout
    bound = cluster.now + SETTLE_ELECTION_TIMEOUTS * timeout
    value = b""
    proposals = 0
    while value not in cluster.checker.acknowledged or not cluster.settled():
        require(
            cluster.now < bound,
            "liveness",
            f"not settled within {SETTLE_ELECTION_TIMEOUTS} timeouts",
        )
        leader = cluster.leader()
        if cluster.settled() and leader is not None and leader.raft is not None:
            members = leader.raft.configuration.voters
            proposals += 1
            value = cluster.clients.propose(
                -proposals, cluster.servers[members[bound % len(members)]]
            )
        cluster.scheduler.run_until(cluster.now + timeout // 4)


def stay_quiet(cluster: Cluster) -> None:
    """Requires that a settled cluster stays settled and holds no election."""
    elections = cluster.checker.elections
    cluster.scheduler.run_until(
        cluster.now + QUIET_ELECTION_TIMEOUTS * cluster.settings.election_timeout
    )
    require(cluster.settled(), "liveness", "a settled cluster came apart")
    require(cluster.checker.elections == elections, "liveness", "the leader was disturbed")
