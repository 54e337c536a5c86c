"""What a seed decides about a run. As in `nodes/profiles.py`, each leaves out a random part."""

from random import Random

from tests.simulation.members import backups, nemesis, operator, workloads


class Choices:
    def __init__(self, seed):
        rng = Random(f"{seed} choices")
        self.size = rng.choice((1, 2, 3, 3, 3, 3, 5))
        self.skew = rng.choice((0, 0.02))
        self.turn_times = rng.choice(((20, 100), (20, 100, 2000)))
        self.auto_rejoin = rng.random() < 0.7
        self.faults = _some(rng, nemesis.FAULTS)
        self.fault_pause = rng.choice((0.5, 2, 5))
        self.actions = _some(rng, operator.ACTIONS) or [rng.choice(operator.ACTIONS)]
        self.action_pause = rng.choice((1, 4))
        self.workloads = _some(rng, workloads.WORKLOADS)
        self.request_pause = rng.choice((0.1, 0.3, 1))
        self.flags = {
            "auto-rejoin": str(self.auto_rejoin).lower(),
            "snapshot-count": rng.choice((20, 100, 100_000)),
            "history-bytes": rng.choice((0, 20_000, 1 << 20)),
            "experimental-enable-lease-checkpoint": rng.choice(("true", "false")),
            "auto-compaction-retention": rng.choice(("0", "0", "5s")),
            "corrupt-check-time": rng.choice(("0s", "5s")),
        }
        self.backup_interval = rng.choice((None, None, None, "1m", "1h"))
        self.standby_size = rng.choice((0, 0, 0, 0, 1, 3))
        if self.backup_interval:
            self.faults.append(nemesis.failing_bucket)
            self.workloads.append(backups.restore_drill)
        if self.standby_size:
            self.actions += [operator.Operator.take_over] * 2


def _some(rng, items):
    share = rng.choice((0.15, 0.3, 0.6))
    return [item for item in items if rng.random() < share]
