"""Sorts the tests into tiers, and gives them the same environment however they start.

Each test is in one tier, which a marker of the same name chooses, and `--tier` selects:

- `smoke` tests run in `make test`. This is the default for unit tests.
- `ci` tests run in `make test-ci`.
- `slow` tests run in `make test-slow`. This is the default for all other tests, so that a new one
  does not make CI longer unless its author decides so.

The marker `e2e` is assigned by folder to the tests that run real servers in real time. In each tier
they run after the others, which compute and would starve them of CPU.
"""

import ctypes
import gc
import os
import signal
import sys
from pathlib import Path

import pytest
import structlog
from hypothesis import HealthCheck, settings

from tests.harness.thread_switches import apply_switch_interval

_LIBC = ctypes.CDLL(None)
_PR_SET_CHILD_SUBREAPER = 36

pytest_plugins = ["tests.harness.skips"]

TESTS = Path(__file__).parent

IN_PROCESS_FOLDERS = {"simulated", "unit"}
"""Tests in any other folder are marked `e2e`."""

TIERS = ("smoke", "ci", "slow")

YOUNG_OBJECTS_PER_COLLECTION = 20_000
"""With Python's default of 700, collecting garbage takes up to 4% of the tests' CPU time."""


def pytest_addoption(parser):
    parser.addoption(
        "--tier",
        action="append",
        choices=TIERS,
        help="run only the tests of this tier; may be repeated",
    )


def pytest_configure():
    # By default Hypothesis fails an example that takes over 200 ms, as any can on a busy machine.
    settings.register_profile(
        "untimed", deadline=None, suppress_health_check=[HealthCheck.too_slow]
    )
    settings.load_profile("untimed")
    apply_switch_interval()
    gc.set_threshold(YOUNG_OBJECTS_PER_COLLECTION)
    # `make` puts etcd and promtool beside Python, and the virtual environment need not be active.
    os.environ["PATH"] += os.pathsep + str(Path(sys.executable).parent)
    # A shell starts background jobs with SIGINT ignored. Child processes would inherit that, and
    # the tests could not interrupt them.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # nohup does the same with SIGHUP. A handler ignores it too, but programs do not inherit that.
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)


def pytest_ignore_collect(collection_path, config):
    # Every xdist worker collects for itself, so skipping the folders that `-m` would deselect
    # anyway saves each of them seconds of imports.
    expression = config.getoption("markexpr")
    if collection_path.parent != TESTS or " or " in expression or "(" in expression:
        return None
    excluding_term = "e2e" if collection_path.name in IN_PROCESS_FOLDERS else "not e2e"
    if excluding_term in expression.strip().split(" and "):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    # Collection creates millions of objects that live until the end. Without this, every full
    # garbage collection would scan them and stall the running test.
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(tryfirst=True)  # before `-m` deselects tests
def pytest_collection_modifyitems(config, items):
    tiers = config.getoption("tier") or TIERS
    selected, deselected = [], []
    for item in items:
        if _folder_of(item) not in IN_PROCESS_FOLDERS:
            item.add_marker("e2e")
        (selected if _tier_of(item) in tiers else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


def _folder_of(item):
    return item.path.relative_to(TESTS).parts[0]


def _tier_of(item):
    """Returns the tier that a parameter names, or else the function, its class or its module.

    `get_closest_marker` would not do, because it prefers a function's marker to a parameter's.
    """
    markers = [marker.name for node in item.listchain() for marker in node.own_markers]
    default = "smoke" if _folder_of(item) == "unit" else "slow"
    return next((name for name in reversed(markers) if name in TIERS), default)


@pytest.fixture(autouse=True)
def _no_lasting_log_setup():
    """A test that runs the server's command in this process would take `caplog` from later ones."""
    yield
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def _no_lasting_subreaper():
    """`vardctl lock` makes its process adopt orphans, and some tests run it in a worker.

    Later tests' orphans would stay there as zombies, and Patroni waits forever for one to exit.
    """
    yield
    if hasattr(_LIBC, "prctl"):
        _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 0)
