"""Checks whether a concurrent history is linearizable (Herlihy and Wing 1990).

The search is Wing and Gong's (1993), which tries every order that respects real time, with Lowe's
(2017) memoization: it never visits the same set of finished operations with the same state
twice. Linearizability is local, so each object (key) is searched on its own.

    def step(state, input, output):             # a register
        if input[0] == "write":
            return True, input[1]
        return output in (None, state), state   # None: the value read is unknown

    history = [
        Operation("x", 0.0, 1.0, ("write", 5), "ok"),
        Operation("x", 0.5, None, ("write", 6), None),    # no response: it may take effect
        Operation("x", 2.0, 3.0, ("read",), 6),
    ]
    assert check(history, initial=0, step=step) is None
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence

from msgspec import Struct

type Step[State, Input, Output] = Callable[[State, Input, Output | None], tuple[bool, State]]
"""A step function returns whether `output` is a valid response in this state, and the next state.

An operation without a response has the output None, which every state allows.
"""


class Operation[Input, Output](Struct, frozen=True):
    """Records one client operation on the object `key`. All times come from one clock.

    `returned` is None if the outcome is unknown, as after a timeout or a broken connection. Such an
    operation takes effect at any later time, or never. Operations that certainly had no effect are
    left out of a history.
    """

    key: Hashable
    invoked: float
    returned: float | None
    input: Input
    output: Output | None


class Counterexample[Input, Output](Struct, frozen=True):
    """Shows why the history of `key` is not linearizable.

    `explained` is the longest valid order that was found, and `stuck` cannot follow it.
    """

    key: Hashable
    explained: tuple[Operation[Input, Output], ...]
    stuck: Operation[Input, Output]


class Undecided(Exception):
    """The search exceeded its state limit."""


def check[Input, Output, State: Hashable](
    operations: Iterable[Operation[Input, Output]],
    initial: State,
    step: Step[State, Input, Output],
    limit: int | None = None,
) -> Counterexample[Input, Output] | None:
    """Returns a counterexample for the first object that is not linearizable, or None.

    Every object starts as `initial`. Raises Undecided after `limit` states for one object.
    """
    histories: dict[Hashable, list[Operation[Input, Output]]] = defaultdict(list)
    for operation in operations:
        histories[operation.key].append(operation)
    for history in histories.values():
        counterexample = _Search(history, initial, step, limit).run()
        if counterexample is not None:
            return counterexample
    return None


class _Search[State: Hashable, Input, Output]:
    """Searches the history of one object by backtracking.

    Invocations and returns form a linked list in time order, and an operation is unlinked once it
    is placed in the order. Slot 2i + 1 is the invocation of operation i, slot 2i + 2 is its return,
    and slot 0 is the head of the circular list.
    """

    def __init__(
        self,
        history: Sequence[Operation[Input, Output]],
        initial: State,
        step: Step[State, Input, Output],
        limit: int | None,
    ) -> None:
        self._history = history
        self._state = initial
        self._step = step
        self._limit = limit
        # At equal times invocations come first: operations that touch count as concurrent.
        events = [(operation.invoked, 0, 2 * i + 1) for i, operation in enumerate(history)]
        events += [
            (op.returned, 1, 2 * i + 2) for i, op in enumerate(history) if op.returned is not None
        ]
        self._remaining_returns = len(events) - len(history)
        self._next = [0] * (2 * len(history) + 1)
        self._previous = [0] * (2 * len(history) + 1)
        last = 0
        for _, _, slot in sorted(events):
            self._next[last] = slot
            self._previous[slot] = last
            last = slot
        self._next[last] = 0
        self._previous[0] = last

    def run(self) -> Counterexample[Input, Output] | None:
        done = 0
        tried: set[tuple[int, State]] = set()
        order: list[tuple[int, State]] = []
        explained: list[int] = []
        stuck = 0
        slot = self._next[0]
        while self._remaining_returns:
            number = (slot - 1) // 2
            if slot % 2:
                operation = self._history[number]
                possible, state = self._step(self._state, operation.input, operation.output)
                if possible and (entry := (done | 1 << number, state)) not in tried:
                    tried.add(entry)
                    if self._limit is not None and len(tried) > self._limit:
                        raise Undecided(f"{operation.key!r}: more than {self._limit} states")
                    order.append((number, self._state))
                    self._state = state
                    done |= 1 << number
                    self._take_out(number)
                    slot = self._next[0]
                else:
                    slot = self._next[slot]
                continue
            # This operation has returned, so it should already be in the order. Backtrack.
            if len(order) >= len(explained):
                explained = [n for n, _ in order]
                stuck = number
            if not order:
                return self._counterexample(explained, stuck)
            number, self._state = order.pop()
            done ^= 1 << number
            self._put_back(number)
            slot = self._next[2 * number + 1]
        return None

    def _take_out(self, number: int) -> None:
        self._unlink(2 * number + 1)
        if self._history[number].returned is not None:
            self._unlink(2 * number + 2)
            self._remaining_returns -= 1

    def _put_back(self, number: int) -> None:
        if self._history[number].returned is not None:
            self._link(2 * number + 2)
            self._remaining_returns += 1
        self._link(2 * number + 1)

    def _unlink(self, slot: int) -> None:
        before = self._previous[slot]
        after = self._next[slot]
        self._next[before] = after
        self._previous[after] = before

    def _link(self, slot: int) -> None:
        """Undoes the latest `_unlink`. The slot still points to its neighbours."""
        self._next[self._previous[slot]] = slot
        self._previous[self._next[slot]] = slot

    def _counterexample(self, explained: list[int], stuck: int) -> Counterexample[Input, Output]:
        stuck_operation = self._history[stuck]
        order = tuple(self._history[number] for number in explained)
        return Counterexample(stuck_operation.key, order, stuck_operation)
