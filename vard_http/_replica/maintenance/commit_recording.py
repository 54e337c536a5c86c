"""Keeps the commit record current, with which a start notices missing writes."""

from typing import Any, Final

from vard_http._replica.replica import Replica
from vard_http._util.periods import next_period

INTERVAL_SECONDS: Final = 0.5


async def keep_commit_recorded(replica: Replica[Any]) -> None:
    """Records the commit index regularly. A member without new entries writes nothing."""
    while True:
        replica.record_commit()
        await next_period(INTERVAL_SECONDS)
