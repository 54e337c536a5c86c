"""Lets each seed choose the features, clients and faults of its run (swarm testing).

A run leaves out a random part of them. If every run had all, some would hide others: crashes keep
queues short, and a large budget keeps work from being sliced.
"""

from random import Random

from tests.simulation.members import backups, nemesis, operator
from tests.simulation.members.clients import workloads
from tests.simulation.members.clients.lease_holders import LeaseHolders
from tests.simulation.members.clients.registers import Registers
from tests.simulation.members.clients.revisions import Revisions
from tests.simulation.members.clients.vard import VardClient
from tests.simulation.members.clients.watchers import V2Watcher, V3Watcher

EXACT_CLIENTS = (Registers, Revisions, V2Watcher, V3Watcher, LeaseHolders, VardClient)
WORKLOADS = (*EXACT_CLIENTS, *workloads.WORKLOADS)

NUMBERS = {
    "size": (1, 1, 2, 3, 3, 3, 3, 3, 3, 5),
    "standby_size": (0, 0, 0, 0, 1, 3),
    "backup_minutes": (0, 0, 0, 1, 60),
    "auto_rejoin": (0, 1, 1),
    "election_ms": (500, 1000),
    "pre_vote": (0, 1, 1, 1),
    "snapshot_count": (10, 30, 100, 100_000),
    "catch_up_entries": (1, 10, 5000),
    "append_bytes": (100, 1000, 80_000, 1 << 20),
    "history_bytes": (0, 20_000, 1 << 20),
    "counts_as_large": (0, 1),  # to the standby and the backup
    "budget_percent": (10, 30, 30, 90),
    "skew_percent": (0, 2, 2, 20),
    "slice_ms": (0, 2, 4),
    # The average times between two events.
    "fault_ms": (300, 1000, 2000, 5000),
    "action_ms": (700, 2500),
    "remedy_ms": (1000, 1000, 6000),
    "request_ms": (25, 80, 200),
    # Checks that take much time.
    "checked_commits": (0, 0, 20),
    "theorems": (0,),
}


class Choices:
    def __init__(self, profile, seed):
        """A profile such as `members:size=3,kill,Registers` follows up a suspicion.

        It fixes some NUMBERS. If it names faults, actions or clients, the run has no others, and
        no standby or backup unless it asks for one. `quota_bytes=N` adds --quota-mode=recover, and
        a client that fills that quota.
        """
        words = [word.partition("=") for word in profile.partition(":")[2].split(",") if word]
        named = {name for name, _, value in words if not value}
        fixed = {name: int(value) for name, _, value in words if value}
        quota_bytes = fixed.pop("quota_bytes", 0)
        _reject_unknown(named, fixed)
        if named:
            fixed = {"standby_size": 0, "backup_minutes": 0, "checked_commits": 0} | fixed
        rng = Random(f"{seed} choices")
        for name, values in NUMBERS.items():
            setattr(self, name, fixed.get(name, rng.choice(values)))

        def some(items):
            if named:
                return [item for item in items if item.__name__ in named]
            share = rng.choice((0.15, 0.3, 0.6))
            return [item for item in items if rng.random() < share]

        self.skew = self.skew_percent / 100
        self.turn_times = rng.choice(((20, 100), (20, 100, 2000)))
        self.flags = self._choose_flags(rng)
        self.faults = some(nemesis.FAULTS)
        self.actions = some(operator.ACTIONS)
        if named or rng.random() < 0.5:  # These end the monitor, and so the exact clients.
            self.actions += some(operator.FORKS)
        self.workloads = some(EXACT_CLIENTS) + some(workloads.WORKLOADS)
        if self.backup_minutes:
            self.faults.append(nemesis.failing_bucket)
            self.workloads.append(backups.restore_drill)
        if self.standby_size:
            self.actions += operator.STANDBY_ACTIONS
        if quota_bytes:
            self.flags["quota-mode"] = "recover"
            self.flags["quota-backend-bytes"] = quota_bytes
            self.flags["memory-limit-bytes"] = -1  # The machine's own would change the run.
            self.workloads.append(workloads.runaway)

    def _choose_flags(self, rng):
        return {
            "auto-rejoin": self.auto_rejoin,
            "election-timeout": self.election_ms,
            "pre-vote": self.pre_vote,
            "snapshot-count": self.snapshot_count,
            "history-bytes": self.history_bytes,
            "experimental-enable-lease-checkpoint": rng.choice(("true", "false")),
            "auto-compaction-retention": rng.choice(("0", "0", "5s")),
            "history-retention": rng.choice(("1h", "1h", "5s")),
            "claim-version": rng.choice(("3.4.23", "3.5.30")),
            "corrupt-check-time": rng.choice(("0s", "5s")),
        }


def _reject_unknown(named, fixed):
    items = (*nemesis.FAULTS, *operator.ACTIONS, *operator.FORKS, *WORKLOADS)
    unknown = (named - {item.__name__ for item in items}) | (fixed.keys() - NUMBERS.keys())
    if unknown:
        raise ValueError(f"the profile has unknown choices: {', '.join(sorted(unknown))}")
