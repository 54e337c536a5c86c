"""Waits for a future that has to outlive its caller."""

import asyncio


async def shielded[T](future: asyncio.Future[T]) -> T:
    """Returns the result of `future`, which goes on if the caller is cancelled.

    `asyncio.shield` would then log its exception as an error, even if other code handles that.
    """
    if not future.done():
        ended = asyncio.Event()

        def wake(_: object) -> None:
            ended.set()

        future.add_done_callback(wake)
        try:
            await ended.wait()
        finally:
            future.remove_done_callback(wake)
    try:
        return future.result()
    finally:
        del future  # The traceback of its exception has this frame, which would form a cycle.
