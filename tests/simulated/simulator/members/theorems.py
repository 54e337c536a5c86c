"""Checks Verdi's theorems after each handler, write and message."""

from collections import Counter

from tests.simulated.verification import production
from tests.simulated.verification.theorems.incremental import Checker
from tests.simulated.verification.theorems.view import Configuration
from tests.simulated.verification.watched import ObservedRaft, stored_index


class Theorems:
    def __init__(self, patch):
        patch.setattr("vard_http.raft.Raft", ObservedRaft)
        self._checker = Checker()
        self._starts = Counter()
        self._logs = {}

    def started(self, raft, recovered, log):
        if not self._starts:
            self._found_cluster(raft.configuration.voters, recovered)
        self._starts[raft.state.me] += 1
        self._logs[raft] = log
        raft.on_step = lambda delivered: self.check(raft, delivered)
        self.check(raft)

    def _found_cluster(self, founders, recovered):
        """Gives all founders the same entries, whether or not they have stored them yet."""
        self._checker.founded(1, Configuration(frozenset(founders)))
        self._checker.observe([production.down(member, recovered, 1) for member in founders])

    def check(self, raft, delivered=None):
        log = self._logs[raft]
        starts = self._starts[raft.state.me]
        seen = production.running(raft, log.hard_state, stored_index(raft, log), starts)
        self._checker.observe([seen], (), delivered)

    def sending(self, raft, target, message):
        self.check(raft)
        if packet := production.packet(raft.state.me, target, message):
            self._checker.observe([], [packet])
