"""This module holds the one timeout that tests use when they wait for something to happen."""

from __future__ import annotations

import os
from typing import Final

PATIENCE: Final = 60.0
"""A busy machine can need 20 seconds to start a member. Only a failing test waits this long."""


def with_load(seconds: float) -> float:
    """The bound for what takes `seconds` at most on an idle machine, longer by this one's load."""
    return seconds * max(1.0, 2 * os.getloadavg()[0] / (os.cpu_count() or 1))
