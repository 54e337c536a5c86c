"""Executes each v2 write on the model when the first member applies it."""

import contextlib
from collections import Counter

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.oracle.steps import Order, Step
from tests.simulated.simulator.members.oracle.stores import V2_PREFIX, V2_ROOT, v2_nodes_in
from tests.simulated.simulator.model import v2
from tests.simulated.simulator.model.state import Rejected

_FLAGS = ("directory", "recursive", "in_order", "refresh", "prev_index")


class V2Order(Order):
    """A write outside the model's directory makes no step, but uses up an index."""

    def __init__(self, world):
        super().__init__(world, v2.EMPTY)
        self.unapplied = Counter()
        self._steps = {}

    def install(self, patch, release):
        machine_class = release.module("_statemachine.machine").ServerMachine
        apply = machine_class.apply
        reconfigure = machine_class.reconfigure
        check = self.world.system.check

        def apply_to_both(machine, index, command):
            store = machine.store
            before = check(self.step_of_store, store), store.index
            outcome = apply(machine, index, command)
            check(self._advance, store, *before, index, getattr(command, "command", command))
            return outcome

        def reconfigure_both(machine, index, change):
            step = check(self.step_of_store, machine.store)
            reconfigure(machine, index, change)
            check(self.add, machine.store.index, step)

        patch.setattr(machine_class, "apply", apply_to_both)
        patch.setattr(machine_class, "reconfigure", reconfigure_both)

    def step_of(self, replica):
        return self.step_of_store(replica.machine.store)

    def step_of_store(self, store):
        tree = store._tree  # A snapshot replaces it, but not the store.
        if tree not in self._steps:
            nodes = v2_nodes_in(store)
            self._steps[tree] = self.find(store.index, nodes, lambda state: state.nodes)
        return self._steps[tree]

    def _advance(self, store, before, etcd_index, log_index, command):
        request = _request_in(command)
        if request or type(command).__name__ == "Sync":
            entry = (log_index, etcd_index, command.now, request)
            if entry not in before.successors:
                tree = before.state._replace(index=etcd_index)
                if request:
                    now = _start_of_ttl(command, request)
                    before.successors[entry] = self._execute(before, tree, request, now)
                else:
                    before.successors[entry] = self._expire(before, tree, command.now)
            step = self._steps[store._tree] = before.successors[entry]
            expected = max(etcd_index, step.state.index)
            require(store.index == expected, "state_machine_safety", f"{command} at {log_index}")
        self.add(store.index, self._steps[store._tree])

    def _execute(self, step, tree, request, now):
        with contextlib.suppress(Rejected):
            tree, response = v2.execute(tree, request, now)
            self.use_up(request)
            return Step(tree, step, request, response)
        return step

    def use_up(self, request):
        self.unapplied[request] -= 1
        require(self.unapplied[request] >= 0, "writes_apply_at_most_once", request)

    def _expire(self, step, tree, now):
        world = self.world
        if not world.has_clock_jumps:
            dates = [host.clock.time_ns(world.system.scheduler.now) for host in world.machines]
            require(now <= max(dates), "nothing_expires_early", f"no clock shows {now} yet")
        while request := v2.next_expiry(tree, now):
            tree, response = v2.execute(tree, request)
            step = Step(tree, step, request, response)
            world.count("key expired")
        return step


def _start_of_ttl(command, request):
    """A doubt about the clock raises `command.now` by less than a millisecond, but no expiry."""
    start = command.expires - request.ttl * 10**9 if request.ttl else command.now
    require(0 <= command.now - start < 10**6, "state_machine_safety", f"the TTL of {command}")
    return start


def _request_in(command):
    path = getattr(command, "path", b"").removeprefix(V2_PREFIX).decode()
    if not v2.is_within(path, V2_ROOT):
        return None
    name = type(command).__name__
    expires = getattr(command, "expires", None)
    return v2.Request(
        name[0].lower() + name[1:],
        path,
        getattr(command, "value", b"").decode(),
        prev_value=(getattr(command, "prev_value", None) or b"").decode(),
        ttl=round((expires - command.now) / 1e9) if expires else 0,
        **{flag: getattr(command, flag, False) for flag in _FLAGS},
    )
