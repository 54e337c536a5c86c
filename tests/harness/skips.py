"""A pytest plugin: when the variable CI is set, a test fails instead of being skipped.

Otherwise a missing program or permission would remove tests without anybody noticing.
"""

import os

import pytest

ALLOWED_REASONS = {
    "all RPCs are open without auth",
    "there is no IPv6",
    "a memory limit needs root and cgroup v1",
    "these benchmarks take a minute and depend on the machine; set ETCDCTL_CHECKS=1",
}


def pytest_addoption(parser):
    parser.addoption("--allow-skips", action="store_true", help="allow any skip, even in CI")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    return _fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return _fail_if_skipped((yield), collector.config)


def _fail_if_skipped(report, config):
    is_strict = os.environ.get("CI") and not config.getoption("allow_skips")
    if is_strict and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason not in ALLOWED_REASONS:
            report.outcome = "failed"
            report.longrepr = f"CI allows only the skips in tests/harness/skips.py, not: {reason}"
    return report
