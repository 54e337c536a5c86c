"""The model's states as a tree. A restore, a forced start or a takeover begins a branch."""

from collections import defaultdict
from itertools import islice

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.host import Host
from tests.simulated.simulator.system.process import System


class Step:
    """A state, with the request that has led to it from its parent's."""

    def __init__(self, state, parent=None, request=None, response=None, user=None):
        self.state = state
        self.parent = parent
        self.request = request
        self.response = response
        self.user = user
        self.depth = parent.depth + 1 if parent else 0
        self.is_acknowledged = False
        self.successors = {}
        """Where each log entry leads from here, so that the model executes it only once."""

    def since(self, first):
        """Returns the steps from `first` to this one, or none if this does not descend from it."""
        steps = [self]
        while steps[-1].depth > first.depth:
            steps.append(steps[-1].parent)
        return steps[::-1] if steps[-1] is first else []


class Order:
    """Follows all stores of one API."""

    def __init__(self, world, empty):
        self.world = world
        self._by_index = defaultdict(dict)
        self._latest = {}
        self._times = defaultdict(list)
        self.add(0, Step(empty))

    def step_of(self, replica):
        """Each API's order supplies it. It is None for a standby."""
        raise NotImplementedError

    def add(self, index, step):
        self._by_index[index][step] = None

    def at(self, index):
        return list(self._by_index.get(index, ()))

    def find(self, index, summary, summarize):
        """Returns the step of a store that was loaded from a disk, a snapshot or a backup."""
        known = self.at(index)
        equal = [step for step in known if summarize(step.state) == summary]
        host = running_host()
        if not equal and not host:
            earlier = self._restorable_at(index)
            equal = list(islice((each for each in earlier if summarize(each.state) == summary), 1))
            self._by_index[index] |= dict.fromkeys(equal)
        if not equal:
            had = [summarize(step.state) for step in known]
            require(False, "stored_state_is_exact", f"{summary} at {index}, not one of {had}")
        latest = host and self._latest.get(host.branch)
        return next((step for step in equal[::-1] if latest and latest.since(step)), equal[-1])

    def _restorable_at(self, index):
        """A restore may end within an entry, or at a later one that has not changed the store."""
        for each in range(index, -1, -1):
            for step in self.at(each):
                while step:
                    yield step
                    step = step.parent if each == index else None

    def observe(self, host):
        """Call it whenever a member may have told a client or a peer of its state."""
        step = self.step_of(host.replica)
        branch = host.branch
        latest = self._latest.get(branch)
        if step is None or step is latest:
            return
        if latest is None or step.since(latest):
            self._latest[branch] = step
            self._times[branch].append((self.world.system.scheduler.now, step))
        else:
            require(latest.since(step), "state_machine_safety", f"{host.name} has left its history")

    def latest(self, branch):
        return self._latest.get(branch)

    def latest_at(self, branch, time):
        return next((step for at, step in reversed(self._times[branch]) if at <= time), None)


class Interval:
    """The states from which a member may respond to a request that is sent now."""

    def __init__(self, order, host):
        self.branch = host.branch
        self.replica = host.replica
        self.own = order.step_of(self.replica)
        self.first = order.latest(self.branch) or self.own
        self._order = order

    @property
    def last(self):
        own = self._order.step_of(self.replica)
        latest = self._order.latest(self.branch) or own
        return max(own, latest, key=lambda step: step.depth)

    def steps(self, *, stale=False):
        """Even a stale response is not older than the member was."""
        return self.last.since(self.own if stale else self.first)


def running_host():
    machine = System.running.machine
    return machine if isinstance(machine, Host) else None
