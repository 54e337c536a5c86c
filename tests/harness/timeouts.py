"""How long tests wait: where 20 processes want each core, a start of a member takes 20 seconds."""

from __future__ import annotations

import os
from typing import Final

PATIENCE: Final = 60.0
"""Seconds for what should come at once; only a test that fails takes them."""


def with_load(seconds: float) -> float:
    """The bound for what takes `seconds` at most on an idle machine, longer by this one's load."""
    return seconds * max(1.0, 2 * os.getloadavg()[0] / (os.cpu_count() or 1))
