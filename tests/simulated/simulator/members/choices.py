"""Lets each seed choose the features, clients and faults of its run (swarm testing).

A run leaves out a random part of them. If every run had all, some would hide others: crashes keep
queues short, and a large budget keeps work from being sliced.
"""

from collections import Counter
from random import Random

from tests.simulated.simulator.members import drills, forks, nemesis, operator, standby
from tests.simulated.simulator.members.altered_events import alter_event
from tests.simulated.simulator.members.cases import cases_named
from tests.simulated.simulator.members.clients import (
    accounts,
    history,
    leader_changes,
    v2,
    v3,
    vard,
    watchers,
    workloads,
)
from tests.simulated.simulator.members.clients.tokens import idle_tokens
from tests.simulated.simulator.members.clients.v2_accounts import v2_accounts
from tests.simulated.simulator.members.damaged_wals import wal_drill
from tests.simulated.simulator.members.focus import focus_of, turns_with
from tests.simulated.simulator.members.focus.base import ANYTHING
from tests.simulated.simulator.members.hand_back import hand_back
from tests.simulated.simulator.members.lost_sources import replace_source
from tests.simulated.simulator.members.salvages import salvage_drill
from tests.simulated.simulator.system.releases import CURRENT, last_release

WORKLOADS = (
    v3.v3_keys,
    v3.leases,
    v3.lease_holders,
    v3.locks,
    v3.keepalive_streams,
    accounts.administration,
    v3.compactions,
    v3.range_streams,
    v2.v2_keys,
    v2_accounts,
    watchers.json_watches,
    watchers.v2_watches,
    watchers.v3_watches,
    accounts.accounts,
    history.key_history,
    vard.vard_requests,
    workloads.bulk_writes,
    workloads.maintenance,
    drills.copy_drill,
    v3.observers,
    idle_tokens,
    salvage_drill,
    wal_drill,
    v3.invalid_requests,
    v3.v3_reads,
    watchers.v2_past_events,
    leader_changes.reads_at_elections,
    leader_changes.renewals_at_elections,
    leader_changes.steady_reads,
    leader_changes.abandoned_leases,
)

FORKS = (*forks.FORKS, hand_back)
STANDBY_ACTIONS = (*standby.ACTIONS, *operator.TAKEOVERS, replace_source, alter_event)

_DISTURBANCES = {*operator.ACTIONS, standby.interrupt_staging, operator.Operator.change_release}

NUMBERS = {
    "size": (1, 1, 1, 1, 2, 3, 3, 3, 3, 3, 3, 5),
    "standby_size": (0, 0, 0, 0, 1, 3),
    "backup_minutes": (0, 0, 0, 1, 60),
    "continuous": (0, 1, 1, 1),
    "duration_percent": (100,),
    "early_faults": (0, 0, 0, 0, 1),  # before the cluster has formed
    "final_takeover": (0, 1, 1),
    "calm": (0,),
    "mixed_releases": (0,),
    "flags_stay": (0, 1, 1),
    "auto_resize": (0, 1),  # only with auto_rejoin
    "auto_rejoin": (0, 1, 1),
    "election_ms": (500, 1000),
    "pre_vote": (0, 1, 1, 1),
    "snapshot_count": (10, 30, 100, 100_000),
    "catch_up_entries": (1, 10, 5000),
    "append_bytes": (100, 1000, 80_000, 1 << 20),
    "history_bytes": (0, 20_000, 1 << 26),
    "quota_bytes": (0, 0, 0, 0, 0, 300_000),
    "quota_alarm": (0, 1),
    "v2_events": (10, 1000),
    "counts_as_large": (0, 1),  # to the standby and the backup
    "budget_percent": (10, 10, 30, 30, 60),
    "skew_percent": (0, 2, 2, 20),
    "slice_ms": (0, 2, 4),
    # What clients send.
    "burst": (8, 16, 32),
    "keys": (3, 8, 20, 60),
    "value_bytes": (10, 10, 300, 3000, 20_000),
    "json_percent": (0, 0, 20),
    # The average times between two events.
    "fault_ms": (300, 1000, 2000, 5000),
    "action_ms": (400, 1000, 2500),
    "routine_ms": (60, 150, 1000),
    "downtime_ms": (200, 500, 2000),
    "drill_ms": (3000,),
    "remedy_ms": (1000, 1000, 6000),
    "request_ms": (20, 40, 80),
    # Checks that take much time.
    "checked_commits": (0, 0, 20),
    "theorems": (0,),
}

VARIANTS = {
    "small_buffers": (0, 1),  # and short intervals, of the standby and the backup
    "standby_delay": (0, 0, 2),  # A standby that starts late is seeded with data.
    "encrypted": (0, 0, 1),
    "token_seconds": (300,),
    "fragment_bytes": (0, 100, 3000),
    "retained_revisions": (0, 0, 0, 0, 0, 30),
    "old_directories": (0,),
    "old_kinds": (0,),
    "varied_calls": (0, 1),
    "priorities": (0, 0, 0, 1),
    "always_checkpoints": (0,),  # of leases
    "unstable_bytes": (16 << 20, 16 << 20, 3000, 50_000),
}
"""These are like NUMBERS, but a profile that does not name one has its first value."""


class Choices:
    def __init__(self, profile, seed):
        """A profile such as `members:size=3,kill,v2_keys` follows up a suspicion.

        It fixes some NUMBERS. If it names faults, actions or clients, the run has no others, and
        no standby or backup unless it asks for one. `quota_bytes=N` adds --quota-mode=recover, and
        a client that fills that quota.

        A profile such as `members:lease_races` or `members:lease_races.elections` names a suite or
        a case instead. Its seeds take turns among the foci that have that suite.
        """
        words = [word.partition("=") for word in profile.partition(":")[2].split(",") if word]
        named = {name for name, _, value in words if not value}
        fixed = {name: int(value) for name, _, value in words if value}
        cases = cases_named(named)
        _reject_unknown(named, fixed, cases)
        focus = ANYTHING if words else focus_of(seed)
        if cases:  # As in a seed with this focus, only the focus narrows the choices.
            turns = turns_with(cases)
            focus = turns[seed % len(turns)]
            words = named = ()
        self.cases = cases or cases_named(() if words else focus.always.split())
        """If there are any, the run consists of these scripted cases."""
        if named:
            fixed = {"standby_size": 0, "backup_minutes": 0, "checked_commits": 0} | fixed
        if words:
            fixed = {"auto_resize": 0, "quota_bytes": 0, "quota_alarm": 0, "continuous": 1} | fixed
        rng = Random(f"{seed} choices")
        for name, values in NUMBERS.items():
            setattr(self, name, fixed.get(name, rng.choice(focus.numbers.get(name, values))))
        for name, values in VARIANTS.items():
            value = values[0] if words else rng.choice(focus.numbers.get(name, values))
            setattr(self, name, fixed.get(name, value))

        self.auto_resize &= self.auto_rejoin
        self.releases = (CURRENT, last_release()) if self.mixed_releases else (CURRENT,)
        if self.calm or (self.standby_size and not words):
            self.quota_bytes = 0
        if self.small_buffers and self.standby_size:
            self.value_bytes = min(self.value_bytes, 300)
        if self.budget_percent > 60:  # Tiny parts of large responses take long to simulate.
            self.value_bytes = min(self.value_bytes, 3000)
        if self.calm:
            self.small_buffers = self.standby_delay = 0
            self.skew_percent = self.slice_ms = self.budget_percent = 0
            self.append_bytes = 1 << 20
            self.unstable_bytes = 16 << 20
            self.catch_up_entries = 5000
        self.budgets = focus.budgets
        self.skew = self.skew_percent / 100
        self.turn_times = rng.choice(((20, 100), (20, 100, 2000)))
        self.flags = self._choose_flags(rng) | focus.flags
        self.keeps_history = (
            self.history_bytes > 1 << 20 and self.flags["history-retention"] == "1h"
        )
        self._choose_events(rng, named, focus)
        self.is_disturbed = bool(self.faults or {*self.actions} & _DISTURBANCES)
        """If not, whatever an action waits for happens at once."""
        if self.always_checkpoints:
            self.flags["experimental-enable-lease-checkpoint"] = "true"
        if self.retained_revisions:
            self.flags["auto-compaction-mode"] = "revision"
            self.flags["auto-compaction-retention"] = self.retained_revisions
        self.has_power_cuts = nemesis.power_cut in self.faults
        self.flags.setdefault("memory-limit-bytes", -1)  # The machine's own would change the run.
        if self.quota_bytes:
            self.flags["quota-mode"] = "alarm" if self.quota_alarm else "recover"
            self.flags["auto-disarm-nospace"] = self.quota_alarm
            self.flags["quota-backend-bytes"] = self.quota_bytes
            self.workloads.append(workloads.runaway)

    def _choose_events(self, rng, named, focus):
        def some(items, shares):
            share = 0 if named else rng.choice(shares)
            always = Counter(named or focus.always.split())
            chosen = []
            for item in items:
                is_drawn = rng.random() < share
                chosen += [item] * max(is_drawn, always[item.__name__])
            return chosen

        self.faults = some(nemesis.FAULTS, focus.fault_shares)
        self.routine = some(operator.ROUTINE, focus.routine_shares)
        self.actions = some(operator.ACTIONS, focus.action_shares)
        self.workloads = some(WORKLOADS, focus.client_shares)
        self.actions += some(FORKS, focus.fork_shares)
        if self.mixed_releases:
            self.actions += [operator.Operator.change_release] * 2
        if self.backup_minutes:
            self.workloads.append(drills.restore_drill)
            self.faults.append(nemesis.failing_bucket)
        if self.standby_size:
            self.workloads.append(workloads.standby_reads)
            self.actions += some(STANDBY_ACTIONS, focus.standby_shares) or STANDBY_ACTIONS
        if self.calm:
            self.faults = [nemesis.changing_latency]
            self.routine = [operator.Operator.compact, operator.Operator.defragment]
            self.actions = []

    def _choose_flags(self, rng):
        return {
            "auto-rejoin": self.auto_rejoin,
            "auto-resize": self.auto_resize,
            "auth-token-ttl": self.token_seconds,
            "watch-progress-notify-interval": "300ms",
            "election-timeout": self.election_ms,
            "pre-vote": self.pre_vote,
            "snapshot-count": self.snapshot_count,
            "history-bytes": self.history_bytes,
            "experimental-enable-lease-checkpoint": rng.choice(("true", "true", "false")),
            "auto-compaction-retention": rng.choice(("0s", "0s", "2s")),
            "history-retention": rng.choice(("1h", "1h", "5s")),
            "claim-version": rng.choice(("3.4.23", "3.5.30")),
            "corrupt-check-time": rng.choice(("0s", "5s")),
        }


def _reject_unknown(named, fixed, cases):
    items = (*nemesis.FAULTS, *operator.ACTIONS, *operator.ROUTINE, *FORKS, *WORKLOADS)
    items += STANDBY_ACTIONS
    known = {item.__name__ for item in items}
    if cases:  # A scripted run has no random faults, actions or clients.
        known = {name for case in cases for name in (case.suite, case.name)}
    unknown = (named - known) | (fixed.keys() - {*NUMBERS, *VARIANTS})
    if unknown:
        raise ValueError(f"the profile has unknown choices: {', '.join(sorted(unknown))}")
