"""Runs coroutines together, and raises the first error as it is, unlike a TaskGroup."""

import asyncio
from collections.abc import Coroutine, Iterable
from typing import Any


def now() -> float:
    """Reads the event loop's clock, which is virtual in a simulation."""
    return asyncio.get_running_loop().time()


async def all_of[T](jobs: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Runs the jobs concurrently, and returns their results or raises the first error.

    Unlike `gather`, this does not lose a cancellation that arrives with a job's error.
    """
    return await _run(jobs, asyncio.FIRST_EXCEPTION)


async def first_of(*jobs: Coroutine[Any, Any, object]) -> None:
    """Runs the jobs concurrently until one ends, and cancels the others."""
    await _run(jobs, asyncio.FIRST_COMPLETED)


async def _run[T](jobs: Iterable[Coroutine[Any, Any, T]], until: str) -> list[T]:
    tasks = [asyncio.create_task(job) for job in jobs]
    try:
        if tasks:
            await asyncio.wait(tasks, return_when=until)
        return [task.result() for task in tasks if task.done()]
    finally:
        await cancel(*tasks)


async def cancel(*tasks: asyncio.Task[Any]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
