"""Executes each v3 write on the model when the first member applies it."""

import contextlib
from collections import Counter

from tests.harness.in_process.v3_outcomes import finished
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.oracle import old_limits
from tests.simulated.simulator.members.oracle.lease_times import LeaseTimes
from tests.simulated.simulator.members.oracle.plain import key_value
from tests.simulated.simulator.members.oracle.steps import Order, Step, running_host
from tests.simulated.simulator.members.oracle.stores import (
    accounts_in,
    summarize_state,
    summarize_store,
)
from tests.simulated.simulator.model import keys, v3
from tests.simulated.simulator.model.state import EMPTY, NO_END, Lease, Rejected, kind_of
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf.messages import RangeRequest
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc.log import batches, commands
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN

LOCK_PREFIX = b"lock"
"""Members write these keys themselves, for the Lock and Election services."""


class V3Order(Order):
    def __init__(self, world):
        super().__init__(world, EMPTY)
        self.lease_times = LeaseTimes(world)
        self.unapplied = Counter()
        """How many more times each encoded KV request may take effect."""
        self.hashes = {}
        self.login_indexes = {}
        self.proposal_times = {}
        """By the model's revision, and by the clock of the member that has proposed it."""
        self._steps = {}
        self._promoted = {}
        self._standby_tokens = {}

    def install(self, patch, release):
        applier_class = release.module("_statemachine.mvcc.log.apply").V3Applier
        apply = applier_class.apply
        check = self.world.system.check

        def apply_to_both(applier, index, kind, body, **options):
            store = applier.store
            is_new = index > store.applied
            before = check(self.step_of_store, store)
            outcome = apply(applier, index, kind, body, **options)
            if is_new and outcome is not None:
                check(self._advance, store, before, (index, kind, bytes(body)), outcome)
            return outcome

        patch.setattr(applier_class, "apply", apply_to_both)

    def step_of(self, replica):
        """A standby's store is an ordinary one until its first entry, and may get an alarm."""
        return None if replica.is_standby else self.step_of_store(replica.mvcc)

    def step_of_store(self, store):
        if store.is_standby:
            self._steps.pop(store, None)
            return None
        if store not in self._steps:
            self._steps[store] = self.find(store.applied, summarize_store(store), summarize_state)
        return self._steps[store]

    def check_values(self, store):
        """Returns the step of a store that no member uses, after reading its rows."""
        step = self.step_of_store(store)
        latest = step.state.latest
        oldest = max(1, step.state.compacted)
        for number in (oldest, (oldest + latest.number) // 2, latest.number):
            read = finished(store.range(RangeRequest(NO_END, NO_END, revision=number)))
            is_exact = list(map(key_value, read.kvs)) == sorted(latest.at(number).keys.values())
            require(is_exact, "stored_state_is_exact", f"the values of revision {number}")
        return step

    @property
    def source(self):
        """The latest step of the cluster that the standby follows."""
        return self.latest(self.world.source.branch)

    def _advance(self, store, before, entry, outcome):
        index, kind, body = entry
        if store.is_standby:
            sessions = [
                each for _, each in _writes_in(kind, body, outcome) if hasattr(each, "token")
            ]
            self._standby_tokens |= {each.token: each.name for each in sessions}
            return
        successors = before.successors if before else self._promoted
        if entry not in successors:
            step = before or self._promote(store)
            for user, request in _writes_in(kind, body, outcome):
                step = self._execute(step, request, user)
                if step.parent and step.state.latest is not step.parent.state.latest:
                    self.proposal_times.setdefault(step.state.latest, store.revisions.at)
            successors[entry] = step
            self.add(index, step)
        step = self._steps[store] = successors[entry]
        found = (store.revisions.revision, len(store.leases), store.auth.revision)
        expected = (step.state.latest.number, len(step.state.leases), step.state.accounts.revision)
        require(found == expected, "v3_state_safety", f"{found} at {index}, not {expected}")
        if step is not before and kind_of(step.request) == "Session" and (host := running_host()):
            self.login_indexes[step.request.token] = index
            host.on_login(step.request.token, index)

    def _execute(self, step, request, user):
        with contextlib.suppress(Rejected):
            if self.world.choices.old_kinds:
                old_limits.check(step.state, request)
            state, response = v3.execute(step.state, request, user)
            if state is not step.state:
                self._check_origin(step.state, request, user)
                return Step(state, step, request, response, user)
        return step

    def _check_origin(self, state, request, user):
        kind = kind_of(request)
        if kind == "LeaseRevoke" and user is None and (host := running_host()):
            self.lease_times.expired(host.branch, state.leases[request.ID])
        if kind == "Compaction" and user is None and (host := running_host()):
            self._check_retention(host, state, request.revision)
        if kind in v3.KV_KINDS and not keys.parts_of(request)[0].key.startswith(LOCK_PREFIX):
            self.use_up(request)

    def _check_retention(self, host, state, revision):
        """The leader samples its revision ten times in a period, so it can be a tenth early."""
        choices = self.world.choices
        if choices.quota_bytes or self.world.has_clock_jumps:
            return
        if choices.retained_revisions:
            newest = state.latest.number - choices.retained_revisions
            require(revision <= newest, "revisions_are_retained", revision)
            return
        seconds = int(choices.flags["auto-compaction-retention"].removesuffix("s"))
        age = 0.85 * seconds * SECOND / (1 + choices.skew)
        then = self.latest_at(host.branch, self.world.system.scheduler.now - age)
        is_old = then is None or revision <= then.state.latest.number
        require(seconds and is_old, "revisions_are_retained", revision)

    def use_up(self, request):
        """Each sent request either takes effect once, or gets a response that denies that."""
        encoded = encode(request)
        self.unapplied[encoded] -= 1
        require(self.unapplied[encoded] >= 0, "writes_apply_at_most_once", request)

    def _promote(self, store):
        """A forced promotion has the keys of an earlier revision, and any leases and accounts."""
        step = self.source
        revisions = store.revisions
        found = summarize_store(store)
        while self.world.is_forcing_standby and step.parent:
            if summarize_state(step.state)["keys"] == found["keys"]:
                break
            step = step.parent
        state = step.state._replace(
            compacted=revisions.compacted,
            alarms=frozenset(store.alarms.raised),
            leases={each.id: Lease(each.ttl) for each in store.leases},
            accounts=accounts_in(store)._replace(tokens=dict(self._standby_tokens)),
        )
        if self.world.is_forcing_standby:
            latest = self.source.state.latest.number
            require(revisions.revision > latest, "revisions_are_not_reused", revisions.revision)
            state = v3.bumped(state, revisions.revision)
        else:
            self._check_takeover(found)
        expected = summarize_state(state)
        require(found == expected, "takeovers_are_exact", f"{found}, not {expected}")
        return Step(state, step)

    def _check_takeover(self, found):
        """The fence stops no change of the accounts, so a late one can be missed."""
        steps = self.source.since(self.world.fenced_at)
        summaries = [summarize_state(step.state) for step in steps]
        for name in ("leases", "accounts"):
            had = [each[name] for each in summaries]
            if name == "accounts":
                had = [each._replace(revision=found[name].revision) for each in had]
            require(found[name] in had, "takeovers_are_exact", f"{found[name]}, not {had[-1]}")
        require(not found["alarms"] & summaries[-1]["alarms"], "takeovers_are_exact", "a fence")


def _writes_in(kind, body, outcome):
    """Returns pairs of a user and a request. A costly write is proposed again by itself."""
    if kind in (batches.KIND_BATCH, KIND_TXN):
        outcomes = outcome if kind == batches.KIND_BATCH else [outcome]
        return [
            (write.user.decode() if write.client else None, write.request)
            for write, each in zip(batches.decode_batch(body).writes, outcomes, strict=True)
            if type(each).__name__ != "TooCostly"
        ]
    user = ""
    if kind in (commands.KIND_ACCESS, commands.KIND_BOUNDED):
        user, body = commands.split_user_command(body)
    elif kind != commands.KIND_V3:
        return []
    _, _, has_client = commands._HEADER.unpack_from(body)
    _, request = commands._decode(body)
    return [(user if has_client else None, request)]
