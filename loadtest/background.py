"""Keeps a client busy while a benchmark or a test does something else."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager


@contextmanager
def repeating(action: Callable[[], object], pause_seconds: float) -> Iterator[None]:
    """Repeats `action` in a thread. Its first error ends that, and is raised after the block."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(pause_seconds):
            action()

    with ThreadPoolExecutor() as pool:
        thread = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
    thread.result()
