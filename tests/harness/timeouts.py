"""The one timeout that tests use when they wait for something to happen."""

from typing import Final

TIMEOUT_SECONDS: Final = 60.0
"""A busy machine can need 20 seconds to start a member. Only a failing test waits this long."""
