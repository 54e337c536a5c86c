"""Sorts the tests into tiers, and gives them the same environment however they start.

Two markers, both assigned here by folder, make four groups that run one after another:

- `e2e` tests run real servers in real time. The others compute, and would starve them of CPU.
- `slow` tests are left out of `make test`. A test that is marked `smoke` is never slow.
"""

import ctypes
import gc
import os
import signal
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from tests.harness.thread_switches import apply_switch_interval

_LIBC = ctypes.CDLL(None)
_PR_SET_CHILD_SUBREAPER = 36

pytest_plugins = ["tests.harness.http_server", "tests.harness.skips"]

TESTS = Path(__file__).parent

IN_PROCESS_FOLDERS = {"fuzz", "simulation", "unit", "verification"}
"""Tests in any other folder are marked `e2e`."""

FAST_FOLDERS = {"harness", "surface", "unit"}
"""Tests in any other folder are marked `slow`, unless they are marked `smoke`."""

YOUNG_OBJECTS_PER_COLLECTION = 20_000
"""With Python's default of 700, collecting garbage takes up to 4% of the tests' CPU time."""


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
def pytest_collection_modifyitems(items):
    for item in items:
        folder = item.path.relative_to(TESTS).parts[0]
        if folder not in IN_PROCESS_FOLDERS:
            item.add_marker("e2e")
        if folder not in FAST_FOLDERS and item.get_closest_marker("smoke") is None:
            item.add_marker("slow")


@pytest.fixture(autouse=True)
def _no_lasting_subreaper():
    """`vardctl lock` makes its process adopt orphans, and some tests run it in a worker.

    Later tests' orphans would stay there as zombies, and Patroni waits forever for one to exit.
    """
    yield
    if hasattr(_LIBC, "prctl"):
        _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 0)
