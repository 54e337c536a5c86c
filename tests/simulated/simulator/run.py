"""Runs one seed of any profile, on bare Raft cores or on complete members."""

from tests.simulated.simulator import profiles
from tests.simulated.simulator.client import run as client
from tests.simulated.simulator.cores import play_cores
from tests.simulated.simulator.failure import SimulationFailed
from tests.simulated.simulator.members.liveness import run as liveness
from tests.simulated.simulator.members.run import NAME, run_members
from tests.simulated.simulator.result import RunResult
from tests.simulated.simulator.schedule import Schedule

__all__ = ["PROFILES", "RunResult", "SimulationFailed", "play"]

PROFILES = (*profiles.PROFILES, NAME)
"""These run by default. A seed of the liveness mode or the client mode takes too long for that."""


def play(
    profile: str,
    seed: int,
    steps: int,
    schedule: Schedule | None = None,
    *,
    full_trace: bool = False,
) -> RunResult:
    """Runs one seed, and raises SimulationFailed if a property fails.

    `steps` is the length of the fault phase: events for cores, and 10 ms each for members. The
    liveness and client modes have a fixed length. With `full_trace`, the trace has every event
    except deliveries, instead of only the latest ones.
    """
    if profile.partition(":")[0] == liveness.NAME:
        return liveness.run_liveness(profile, seed, full_trace=full_trace)
    if profile.partition(":")[0] == client.NAME:
        return client.run_client(profile, seed, full_trace=full_trace)
    player = play_cores if profile in profiles.PROFILES else run_members
    return player(profile, seed, steps, schedule or Schedule(), full_trace=full_trace)
