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

import vard_http
from vard_http.net.fairness import costs
from vard_http.net.fairness.scheduler import QUEUE_SECONDS
from vard_http.storage import revisions

PACKAGES = ("raft", "replica", "statemachine", "storage", "v3.backend", "v3.leases")

_BUDGET = re.compile(
    r"SLICE|BUDGET|THRESHOLD|BATCH|CHUNK|SEGMENT|STEP|BUFFERED|CACHE_BYTES|LOG_BYTES|STARTUP|FREED"
    r"|S_PER_|PRELOAD|INFLIGHT|LAG_ENTRIES|RECENT_ROWS|LARGE_(VALUE|REQUEST|TXN)|PART_OPERATIONS"
    r"|MAX_(WRITES|BYTES|PROBE_BYTES|PENDING_DROPS|IMMEDIATE_BYTES|FETCH_BYTES|GROUP_BYTES)"
)

_FIXED = re.compile(
    r"_BITS|PER_(MILLI)?SECOND|FIELDS_PER_|TOKENS_PER_USER|MAX_CACHE_BYTES|TIMEOUTS"
    r"|DIVISOR|FACTOR"
)
"""These look like budgets, but are units, layouts, or limits that clients would notice."""

_MINIMUM = {
    "WORK_BUDGET_KEYS": 0,
    "RECENT_ROWS": 0,
    "SEGMENT_ROWS": 8,  # Each segment takes a write.
    "MAX_CHUNK_KEYS": 4,
    "METADATA_CHUNK_BYTES": 256,  # A lease and the store's state must each fit into one.
    "_CHUNK_BYTES": 500,  # Each snapshot would otherwise take hundreds of writes.
}


@functools.cache
def find_budgets():
    """Maps each budget's name and default to the modules that define or import it."""
    keys = set()
    for package in PACKAGES:
        root = importlib.import_module(f"vard_http.{package}")
        for found in pkgutil.walk_packages(root.__path__, f"{root.__name__}."):
            for name, value in vars(importlib.import_module(found.name)).items():
                if type(value) is int and _BUDGET.search(name) and not _FIXED.search(name):
                    keys.add((name, value))
    prefixes = tuple(f"{vard_http.__name__}.{package}." for package in PACKAGES)
    modules = [module for name, module in sys.modules.items() if name.startswith(prefixes)]
    return {
        (name, value): [module for module in modules if vars(module).get(name) == value]
        for name, value in sorted(keys)
    }


def choose_budgets(patch, seed, share):
    """Changes about this `share` of the budgets."""
    for (name, default), modules in find_budgets().items():
        # With a generator for each, a new budget does not change what a seed gives the others.
        rng = Random(f"{seed} {name} {default}")
        if rng.random() < share:
            smallest = _MINIMUM.get(name, 1)
            between = max(smallest, round(default ** rng.random()))
            value = min(default, rng.choice((smallest, smallest + 2, between)))
            for module in modules:
                patch.setattr(module, name, value)
    if Random(f"{seed} window").random() < share / 2:
        patch.setattr(costs, "REQUEST", QUEUE_SECONDS)  # Even a few clients then have to wait.
    patch.setattr(revisions, "DELETE_SLICE_SECONDS", math.inf)  # a seed must repeat exactly
