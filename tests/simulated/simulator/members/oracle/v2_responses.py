"""Checks the response to one v2 request, and the events of a v2 watch."""

import json

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.oracle.steps import Interval
from tests.simulated.simulator.model import v2
from tests.simulated.simulator.model.state import Rejected, without


def parse(body):
    """Returns the error's code, or else the response in the model's form."""

    def without_times(fields):
        return without(fields, "ttl") | {"expiration": True} if "expiration" in fields else fields

    fields = json.loads(body, object_hook=without_times)
    return fields.get("errorCode", fields)


class V2Call:
    """Create it just before the request is sent."""

    def __init__(self, order, host, request, *, stale):
        self._order = order
        self._request = request
        self._stale = stale
        self._interval = Interval(order, host)
        order.unapplied[request] += 1

    def responded(self, outcome):
        steps = self._interval.steps(stale=self._stale)
        self._order.world.count("checked operation")
        for step in steps[1:]:
            if (step.request, step.response) == (self._request, outcome):
                require(not step.is_acknowledged, "output_correct", f"{outcome} is given twice")
                step.is_acknowledged = True
                return
        if outcome not in map(self._unchanging_outcome, steps):
            possible = list(map(self._unchanging_outcome, self._interval.steps(stale=True)))
            name = "linearizable" if outcome in possible else "output_correct"
            require(False, name, f"{outcome}, not {possible[-1]}, for {self._request}")
        self._order.use_up(self._request)

    def _unchanging_outcome(self, step):
        try:
            tree, fields = v2.execute(step.state, self._request)
        except Rejected as error:
            return error.args[0]
        return fields if tree is step.state else None


class V2Watch:
    """etcd's history matches more events than a waiting watcher gets (v2 contract 10.3).

    Such an event may be delivered or not.
    """

    def __init__(self, order, host, path, *, recursive):
        self.seen = 0
        self._world = order.world
        self._path = path
        self._recursive = recursive
        self._interval = Interval(order, host)

    def _unseen(self):
        steps = []
        step = self._interval.last
        while step.state.index > self.seen:
            if not step.request.refresh:
                steps.append(step)
            step = step.parent
        return steps[::-1]

    def _may_match(self, step):
        event = step.response["node"]["key"]
        if event not in step.state.nodes and self._path.startswith(event):
            return True
        return v2.is_within(event, self._path) if self._recursive else event == self._path

    def _must_match(self, step):
        event = step.response["node"]["key"]
        if v2.is_within(event, self._path):
            return self._may_match(step) and "/_" not in event.removeprefix(self._path)
        return self._path in step.parent.state.nodes and self._path not in step.state.nodes

    @property
    def is_due(self):
        return any(map(self._must_match, self._unseen()))

    def received(self, event, *, is_live=False):
        # After a snapshot, a waiting watcher gets removals as the history matches them.
        is_exact = is_live and v2.is_within(event["node"]["key"], self._path)
        matches = self._must_match if is_exact else self._may_match
        for step in self._unseen():
            if step.response == event and matches(step):
                self.seen = step.state.index
                self._world.count("watched event")
                return
            require(not self._must_match(step), "watch_complete", f"{event}, not {step.response}")
        require(False, "watch_complete", f"{event} is not due at {self._path} after {self.seen}")
