"""Estimates the work of a request, in seconds of one core.

Only their proportions matter, and those only roughly: the scheduler measures how much estimated
work the processor does in a second.
"""

from typing import Final

EXEMPT: Final = 0.0
"""Such a request takes no place in the window, but still uses its client's time slice."""

REQUEST: Final = 60e-6
"""A small read or write of one key."""

TASK_REQUEST: Final = 200e-6
"""An HTTP request that is served in a task, where the time slice does not measure it."""

REPORT: Final = 10e-3
"""A response about the whole member, such as its metrics."""

PER_BYTE: Final = 15e-9
PER_TXN_OPERATION: Final = 20e-6
PER_COMPARED_KEY: Final = 1e-6
PER_JSON_OBJECT: Final = 10e-6
