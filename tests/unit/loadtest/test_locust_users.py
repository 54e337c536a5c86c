"""The figures of Locust's rows, from invented recordings. tests/e2e/benchmarks/ runs Locust."""

import pytest

from loadtest.case import Bench
from loadtest.cases.locust_users import LocustFailed, measurement
from loadtest.locust_bench.recording import Recording
from loadtest.servers import VARD

BENCH = Bench(VARD, round=1, seconds=4)


def test_the_figures_count_neither_failures_nor_watch_events_as_requests():
    recording = Recording(
        seconds=4, server_cpu_seconds=0.1, locust_cpu_seconds=1, locust_run_queue_seconds=2
    )
    for milliseconds in range(200, 0, -1):
        recording.add("POST", milliseconds)
    recording.add("WATCH", 5000)
    recording.add_error("first")
    recording.add_error("second")

    rate, cpu, p99, watch = (
        measurement(BENCH, f"locust-v3-{figure}", recording)
        for figure in ("rate", "cpu", "p99", "watch")
    )

    assert (rate.value, cpu.value, p99.value, watch.value) == (50, 500, 198, 5000)
    assert (rate.cpu_us, rate.client_busy_percent, p99.p50_ms) == (500, 75, 100)
    assert {(each.errors, each.first_error) for each in (rate, cpu, p99, watch)} == {(2, "first")}


@pytest.mark.parametrize("row", ["locust-v2-rate", "locust-v2-watch"])
def test_a_run_without_a_success_names_the_first_error(row):
    with pytest.raises(LocustFailed, match="status 503"):
        measurement(BENCH, row, Recording(seconds=1, errors=1, first_error="status 503"))
