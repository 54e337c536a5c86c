"""The earlier form of `vard_http._base.util.threads.in_thread`."""

from collections.abc import Callable
from typing import TypeVar

from vard_http._base.util import threads

T = TypeVar("T")


async def run_in_daemon_thread(job: Callable[[], T]) -> T:
    return await threads.in_thread(job)
