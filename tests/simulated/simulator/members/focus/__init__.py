"""What a run concentrates on. Seeds take turns, so that even a few of them try every feature.

A run with everything is slow, and its cluster is mostly down. A single member executes the most
requests in a processor second, and a cluster with few requests goes through the most repairs.
"""

from tests.simulated.simulator.members.focus import recovery, serving, situations, standby

AREAS = {
    "serving": serving.TURNS,
    "reads": serving.READ_TURNS,
    "situations": situations.TURNS,
    "recovery": recovery.TURNS,
    "standby": standby.TURNS,
}


def _interleave_areas():
    """Spreads each area evenly, so that any stretch of seeds has its share of each."""
    placed = [
        ((number + 0.5) / len(turns), area, focus)
        for area, turns in AREAS.items()
        for number, focus in enumerate(turns)
    ]
    return [(area, focus) for _, area, focus in sorted(placed, key=lambda each: each[:2])]


_TURNS = _interleave_areas()

CYCLE_SEEDS = len(_TURNS)
"""Any stretch of this many seeds has every focus."""


def focus_of(seed):
    return _TURNS[seed % len(_TURNS)][1]


def area_of(seed):
    return _TURNS[seed % len(_TURNS)][0]


def turns_with(cases):
    """Returns the focus of each turn that has the suites of all these cases.

    Raises ValueError if there is none.
    """
    suites = {case.suite for case in cases}
    turns = [focus for _, focus in _TURNS if suites <= set(focus.always.split())]
    if not turns:
        raise ValueError(f"no focus has all of these suites: {', '.join(sorted(suites))}")
    return turns
