"""The fault profiles for simulations of Raft cores."""

from dataclasses import dataclass, field, replace

from tests.simulated.simulator.network import RELIABLE, Conditions


@dataclass(frozen=True)
class Profile:
    """Describes the cluster and the faults of a run.

    `faults` gives the weights of the nemesis's actions, one of which happens every `pause`
    milliseconds on average. Each write takes a random one of `write_times`, in milliseconds; 0 is a
    synchronous write. `skew` bounds how far a server's clock rate differs from 1. `pre_vote` is the
    probability that a cluster uses pre-vote. With `has_aimed_reads`, clients also read on every
    server at the steps of a leader change.
    """

    sizes: tuple[int, ...] = (3, 3, 5)
    learners: bool = False
    conditions: Conditions = RELIABLE
    write_times: tuple[int, ...] = (0, 0, 0, 3)
    skew: float = 0.05
    pre_vote: float = 0.75
    has_aimed_reads: bool = False
    pause: int = 400
    faults: dict[str, int] = field(default_factory=dict)


LOSSY = Conditions(loss=0.1, duplication=0.1, straggling=0.1)
MILD = Conditions(loss=0.02, duplication=0.03, straggling=0.03)

PROFILES = {
    "calm": Profile(sizes=(1, 3, 5, 7), faults={"transfer": 1, "snapshot": 1}, pause=900),
    "lossy": Profile(
        conditions=Conditions(loss=0.25, duplication=0.1, straggling=0.15),
        write_times=(0, 0, 5, 20),
        skew=0.3,
        faults={"transfer": 2, "snapshot": 1, "stall_leader": 2, "stall": 2},
        pause=300,
    ),
    "crashy": Profile(
        sizes=(1, 3, 3, 5),
        conditions=Conditions(loss=0.1, duplication=0.05, straggling=0.05),
        faults={"crash": 3, "crash_within": 8, "crash_leader": 4, "crash_all": 1, "snapshot": 1},
        pause=200,
    ),
    "partition": Profile(
        conditions=MILD,
        skew=0.5,
        has_aimed_reads=True,
        faults={
            "split": 4,
            "isolate_leader": 4,
            "one_way": 2,
            "lag": 1,
            "outdate_leader": 4,
            "heal": 3,
            "transfer": 2,
            "stall_leader": 1,
        },
        pause=300,
    ),
    "membership": Profile(
        sizes=(1, 1, 2, 3, 3, 4),
        learners=True,
        conditions=MILD,
        write_times=(0, 0, 5, 25),
        faults={
            "change": 10,
            "transfer": 1,
            "crash_within": 3,
            "isolate_leader": 2,
            "split": 1,
            "heal": 2,
            "snapshot": 2,
        },
        pause=150,
    ),
    "snapshot": Profile(
        conditions=Conditions(loss=0.1, duplication=0.1, straggling=0.05),
        faults={
            "snapshot": 8,
            "crash": 3,
            "crash_leader": 3,
            "isolate": 3,
            "isolate_leader": 2,
            "heal": 4,
            "transfer": 2,
            "crash_within": 2,
        },
        pause=150,
    ),
    "chaos": Profile(
        sizes=(1, 3, 3, 5, 5, 7),
        learners=True,
        conditions=LOSSY,
        write_times=(0, 0, 5, 25),
        skew=0.3,
        has_aimed_reads=True,
        faults={
            "change": 3,
            "transfer": 2,
            "crash": 2,
            "crash_within": 4,
            "crash_leader": 2,
            "crash_all": 1,
            "split": 2,
            "isolate_leader": 2,
            "one_way": 2,
            "lag": 1,
            "outdate_leader": 4,
            "heal": 4,
            "snapshot": 4,
            "stall": 1,
            "clock_jump": 1,
            "weather": 2,
        },
        pause=130,
    ),
}
PROFILES["no-pre-vote"] = replace(PROFILES["membership"], pre_vote=0)
PROFILES["slow-disks"] = replace(
    PROFILES["chaos"], conditions=MILD, write_times=(0, 2, 10, 30, 30, 100, 300, 900), pause=400
)
PROFILES["slow-links"] = replace(
    PROFILES["snapshot"], conditions=replace(MILD, bandwidth=2, queue_bytes=150)
)
