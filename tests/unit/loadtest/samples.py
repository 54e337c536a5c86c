"""A sample v3 benchmark and its result."""

from loadtest.case import Bench
from loadtest.servers import VARD
from loadtest.workloads import CellResult

BENCH = Bench(VARD, round=1, seconds=2)
RESULT = CellResult(
    operations=1000,
    seconds=2.0,
    p50_ms=1.0,
    p99_ms=9.0,
    errors=0,
    incorrect=0,
    first_error="",
    cpu_seconds=[0.25, 0.5, 0.25],
    client_cpu_seconds=0.125,
    disk_bytes=1200,
    value_bytes=100,
    elections=0,
)
