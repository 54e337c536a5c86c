"""Chooses the API, the applications and the faults of a run."""

from random import Random

from tests.simulated.simulator.client import faults

NUMBERS = {
    "api": (2, 3),
    "balancer": (0, 0, 1),
    "auth": (0, 0, 1),  # only in v3
    "compaction": (0, 1),  # only in v3
    "revocations": (0, 1),
    "cancel_percent": (0, 10, 40),
    "deadline_ms": (0, 0, 1000),  # If set, applications bound each call by asyncio.wait_for.
    "ttl": (3, 3, 10),
    "fault_ms": (700, 2000, 5000),
    "lasting": tuple(range(len(faults.LASTING))),
    "conflicts": (1,),  # If set, v3's writers draw numbers in transactions.
    "last_release": (0,),  # If set, the client is that of the last release.
    "slow_percent": (10, 20, 40),  # A slow response takes this share of the TTL.
    "holder_count": (120,),
}

APPLICATIONS = ("writer", "watcher", "quiet_watcher", "mirror", "contender", "keeper")
COSTLY_APPLICATIONS = ("many_holders",)
"""A run has these only if its profile names them."""


class Plan:
    def __init__(self, profile, seed):
        """A profile such as `client:api=2,pause,keeper` follows up a suspicion.

        It fixes some NUMBERS. If it names faults or applications, the run has no others of that
        kind, apart from a writer. `calm` stands for no faults at all.
        """
        words = [word.partition("=") for word in profile.partition(":")[2].split(",") if word]
        named = {name for name, _, value in words if not value}
        fixed = {name: int(value) for name, _, value in words if value}
        by_name = {fault.__name__: fault for fault in faults.BRIEF}
        known = (*APPLICATIONS, *COSTLY_APPLICATIONS)
        if unknown := (named - {*by_name, *known, "calm"}) | (fixed.keys() - NUMBERS.keys()):
            raise ValueError(f"the profile has unknown choices: {', '.join(sorted(unknown))}")
        rng = Random(f"{seed} client plan")
        for name, values in NUMBERS.items():
            setattr(self, name, fixed.get(name, rng.choice(values)))
        self.auth &= self.api == 3
        self.compaction &= self.api == 3
        self.is_calm = "calm" in named or (not named & by_name.keys() and rng.random() < 0.15)
        drawn = rng.sample(faults.BRIEF, rng.choice((1, 2, 4, len(faults.BRIEF))))
        self.faults = [by_name[name] for name in by_name if name in named] or drawn
        self.lasting_fault = faults.LASTING[self.lasting]
        if self.is_calm:
            self.faults = []
            self.lasting_fault = faults.none
        chosen = [name for name in known if name in named] or rng.sample(APPLICATIONS, 3)
        self.applications = list(dict.fromkeys(["writer", *chosen]))

    @property
    def spares_locks(self):
        """Returns whether no fault is a reason to lose a lock or a kept key."""
        return set(self.faults) <= {faults.slow_responses} and self.lasting_fault is faults.none

    def __str__(self):
        numbers = [f"{name}={getattr(self, name)}" for name in NUMBERS]
        fault_names = [fault.__name__ for fault in self.faults] or ["calm"]
        return ",".join([*numbers, *fault_names, *self.applications])
