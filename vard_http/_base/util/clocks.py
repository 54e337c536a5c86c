"""The clocks that a member reads. The simulator and the tests replace them here.

These are the standard library's own functions, so no call is added to a request. Look one up at
each use, as in `clocks.monotonic()`: a name that is bound at import, even as the default of an
argument, keeps the real clock.
"""

from datetime import datetime, tzinfo
from time import monotonic, perf_counter, process_time, sleep, time, time_ns

__all__ = ["monotonic", "now", "perf_counter", "process_time", "sleep", "time", "time_ns"]


def now(zone: tzinfo | None = None) -> datetime:
    """Does what `datetime.now` does, by this module's clock."""
    return datetime.fromtimestamp(time(), zone)
