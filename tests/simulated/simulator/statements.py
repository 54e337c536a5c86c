"""Measures which share of the server's statements a simulation executes."""

from contextlib import contextmanager

import coverage

from tests.harness.paths import ROOT

PACKAGE = ROOT / "vard_http"

PARTS = (
    "raft",
    "_replica",
    "_statemachine",
    "_rejoin",
    "_standby",
    "_backup/continuous",
    "_storage",
    "_peer",
    "_api/v3",
    "_api/v2",
    "_server",
)


@contextmanager
def printing_shares():
    """Enter it before the server is imported, or its definitions count as not executed."""
    measurement = coverage.Coverage(
        data_file=None, config_file=False, source=[str(PACKAGE)], concurrency="greenlet"
    )
    with measurement.collect():
        yield
    for part in PARTS:
        total = missing = 0
        for path in (PACKAGE / part).rglob("*.py"):
            _, statements, _, not_run, _ = measurement.analysis2(str(path))
            total += len(statements)
            missing += len(not_run)
        print(f"{part:<28} {1 - missing / total:4.0%} of {total} statements")


if __name__ == "__main__":
    with printing_shares():
        from tests.simulated.simulator.__main__ import main

        status = main()
    raise SystemExit(status)
