"""Defines a fuzz target and runs it with hypothesis."""

import importlib
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, NamedTuple

from hypothesis import HealthCheck, given, settings
from hypothesis import seed as with_seed
from hypothesis.strategies import SearchStrategy

HANG_SECONDS = 120.0
"""An input takes milliseconds. This timeout is generous, for the sake of a busy machine."""


class Hang(Exception):
    """A single input has run for HANG_SECONDS."""


class Wire(NamedTuple):
    """Lets a guided fuzzer, which mutates bytes, drive a target.

    `encode` turns a generated input into bytes, and `decode` turns any bytes into an input.
    `parser` names the modules whose coverage guides the fuzzer and is reported.
    """

    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    parser: tuple[str, ...]

    def files(self) -> list[str]:
        return [importlib.import_module(module).__file__ for module in self.parser]


class Target(NamedTuple):
    """Pairs a strategy of `inputs` with a `check` that raises if an input is handled wrongly.

    `examples` is the number of inputs that the test suite tries. The parsers on an open port have a
    `wire`.
    """

    name: str
    inputs: SearchStrategy[Any]
    check: Callable[[Any], None]
    examples: int
    wire: Wire | None = None


def execute(target: Target, examples: int, *, seed: int | None = None) -> int:
    """Checks up to `examples` inputs and returns how many ran. Without a seed they are fixed.

    On a failure it raises the error of the smallest failing input that hypothesis can find.
    """
    executed = 0

    @settings(
        max_examples=examples,
        deadline=None,
        database=None,
        derandomize=seed is None,
        suppress_health_check=list(HealthCheck),
    )
    @given(target.inputs)
    def run(data: Any) -> None:
        nonlocal executed
        executed += 1
        with hang_timeout():
            target.check(data)

    test = run if seed is None else with_seed(seed)(run)
    test()
    return executed


@contextmanager
def hang_timeout() -> Iterator[None]:
    """Raises Hang in a block that runs for HANG_SECONDS."""

    def on_timeout(_: int, frame: FrameType | None) -> None:
        raise Hang

    previous_handler = signal.signal(signal.SIGALRM, on_timeout)
    signal.setitimer(signal.ITIMER_REAL, HANG_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous_handler)
