"""Removes the fence of a hand-back without its journal, for `vardctl alarm disarm`."""

from asyncio import sleep
from typing import Final

from vard_http.pb._fences import notice_of_removal
from vard_http.pb.messages import AlarmAction
from vard_http.standby._hand_back.members import CALL_ERRORS
from vard_http.standby.errors import Refused
from vard_http.standby.source import Source

NOTICE_SECONDS: Final = 3.0
"""A running hand-back polls the alarms 30 times in this time."""


async def abandon(source: Source, fence: int) -> None:
    """Removes `fence` through the first URL that works. Raises Refused.

    A hand-back may still run, and it gives up its snapshot at any further alarm. So one is raised
    first, while the cluster still rejects writes.
    """
    notice = notice_of_removal(fence)
    failures = []
    for url in source.urls:
        try:
            async with source.connect(url) as connection:
                await connection.set_fence(AlarmAction.ACTIVATE, notice)
                await sleep(NOTICE_SECONDS)
                await connection.set_fence(AlarmAction.DEACTIVATE, notice)
                await connection.set_fence(AlarmAction.DEACTIVATE, fence)
        except CALL_ERRORS as error:
            failures.append(f"{url}: {error}")
        else:
            return
    raise Refused(f"cannot remove the fence ({'; '.join(failures)})")
