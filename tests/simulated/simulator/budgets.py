"""Lets each seed choose every budget and threshold, from tiny to its default.

The constants are found by their names, so a new one is varied without being listed here.
"""

import functools
import importlib
import math
import pkgutil
import re
import sys
from random import Random
from types import MappingProxyType

from tests.simulated.simulator.system.releases import CURRENT
from vard_http._listener.fairness.scheduler import QUEUE_SECONDS

PACKAGES = (
    "raft",
    "_replica",
    "_statemachine",
    "_storage",
    "_api.v2",
    "_api.v3",
    "_standby",
)

_BUDGET = re.compile(
    r"SLICE|BUDGET|THRESHOLD|BATCH|CHUNK|SEGMENT|STEP|BUFFERED|CACHE_BYTES|LOG_BYTES|STARTUP|FREED"
    r"|S_PER_|PRELOAD|INFLIGHT|LAG_ENTRIES|RECENT_ROWS|LARGE_(VALUE|REQUEST|TXN)|PART_OPERATIONS"
    r"|MAX_(WRITES|BYTES|PROBE_BYTES|PENDING_DROPS|IMMEDIATE_BYTES|FETCH_BYTES|GROUP_BYTES)"
    r"|(SMALL|LARGE|SHARED)_RESPONSE|PART_BYTES|PIECE_KEYS|CHECKPOINT_PAGES|LARGE_MESSAGE_BYTES"
    r"|SHORT_RANGE|SMALL_LEASE|REMEMBERED|_BLOCK_BYTES|RECENT_REVISIONS|MAX_SEND_BYTES|_ALLOWANCE"
    r"|COMMON_PREFIX|CURRENT_(WINDOWS|LAG)|_PER_CHECK|DISCARD_BYTES|_VERIFY_|COMPARED_OFFERS"
    r"|MAX_(NEW_ROWS|UNREAD|SHARED_EVENT|COPIED)|OFFLOADED|BLOB_BYTES|RESEND_BUFFER|MIN_FREE_BYTES"
)

_FIXED = re.compile(
    r"_BITS|PER_(MILLI)?SECOND|FIELDS_PER_|TOKENS_PER_USER|MAX_CACHE_BYTES|TIMEOUTS"
    r"|KEY_SEGMENTS|DIVISOR|FACTOR|COMMAS|PER_OPERATION|PER_COLLECTION"
)
"""These look like budgets, but are units, layouts, or limits that clients would notice."""

_TIME_BUDGETS = (
    "MAX_RUN_SECONDS",
    "CYCLE_BUDGET_SECONDS",
    "_SLICE_SECONDS",
    "RENDER_SLICE_SECONDS",
)
"""No virtual time passes within a callback, so these run out only if they are negative."""

_MINIMUM = {
    "WORK_BUDGET_KEYS": 0,
    "RECENT_ROWS": 0,
    "PART_BYTES": 200,
    "MAX_CHECKPOINT_PAGES": 30,
    "SEGMENT_ROWS": 8,  # Each segment takes a write.
    "MAX_CHUNK_KEYS": 4,
    "_BLOB_BYTES": 5000,
    "METADATA_CHUNK_BYTES": 600,  # The states of the store and of a standby must fit into one.
    "_CHUNK_BYTES": 500,  # Each snapshot would otherwise take hundreds of writes.
}


@functools.cache
def find_budgets(release):
    """Maps each budget's name and default to the modules that define or import it."""
    keys = set()
    for package in PACKAGES:
        root = release.module(package)
        for found in pkgutil.walk_packages(root.__path__, f"{root.__name__}."):
            for name, value in vars(importlib.import_module(found.name)).items():
                is_budget = type(value) is int and _BUDGET.search(name) and not _FIXED.search(name)
                if is_budget or name in _TIME_BUDGETS:
                    keys.add((name, value))
    prefixes = tuple(f"{release.path(package)}." for package in PACKAGES)
    modules = [module for name, module in sys.modules.items() if name.startswith(prefixes)]
    return {
        (name, value): [module for module in modules if vars(module).get(name) == value]
        for name, value in sorted(keys)
    }


def choose_budgets(patch, seed, share, release=CURRENT, choices=MappingProxyType({})):
    """Changes about this `share` of the budgets, and those for which `choices` has values."""
    for (name, default), modules in find_budgets(release).items():
        # With a generator for each, a new budget does not change what a seed gives the others.
        rng = Random(f"{seed} {name} {default}")
        if name in choices:
            value = rng.choice(choices[name])
        elif rng.random() < share:
            value = _shrunken(name, default, rng)
        else:
            continue
        for module in modules:
            patch.setattr(module, name, value)
    if Random(f"{seed} window").random() < share / 2:
        costs = release.module("_listener.fairness.costs")
        patch.setattr(costs, "REQUEST", QUEUE_SECONDS)  # Even a few clients then have to wait.
    revisions = release.module("_storage.revisions")
    patch.setattr(revisions, "DELETE_SLICE_SECONDS", math.inf)  # a seed must repeat exactly


def _shrunken(name, default, rng):
    if name in _TIME_BUDGETS:
        return -1
    smallest = _MINIMUM.get(name, 1)
    between = max(smallest, round(default ** rng.random()))
    return min(default, rng.choice((smallest, smallest + 2, between)))
