"""Fuzzes one target with atheris, which keeps and mutates the inputs that reach new code.

`python -m tests.simulated.fuzz --guided` runs this module as a process of its own, because
libFuzzer ends the process when the time is up.
"""

import gc
import hashlib
import sys
import traceback
from collections import Counter
from pathlib import Path
from types import FunctionType

import atheris

from tests.simulated.fuzz.target import HANG_SECONDS, Target, execute
from tests.simulated.fuzz.targets import TARGETS

SEED_INPUTS = 300
"""The target's strategy generates this many inputs to start from. They cover its kinds of input."""

MAX_INPUT_BYTES = 8192
"""This exceeds HPACK's table and a WebSocket's read. Longer inputs only slow the search down."""

FAILURES_KEPT_PER_LINE = 10
"""One fault fails thousands of inputs, but one assertion can also detect several faults."""


def main() -> None:
    name, directory, seconds, seed = sys.argv[1:]
    target = TARGETS[name]
    corpus = Path(directory, "corpus")
    failures = Path(directory, "failures")
    _write_seed_inputs(target, corpus, int(seed))
    _instrument(target)
    flags = {
        "max_total_time": seconds,
        "seed": seed,
        "max_len": MAX_INPUT_BYTES,
        "timeout": int(HANG_SECONDS),
        "artifact_prefix": f"{failures}/",
        "print_final_stats": 1,
    }
    arguments = [name, str(corpus), *(f"-{flag}={value}" for flag, value in flags.items())]
    atheris.Setup(arguments, _Checker(target, failures).check)
    atheris.Fuzz()


def _write_seed_inputs(target: Target, corpus: Path, seed: int) -> None:
    """Saves generated inputs, and checks them so that code compiled on first use exists."""

    def save_and_check(case: object) -> None:
        _save(target.wire.encode(case), corpus)
        target.check(case)

    execute(target._replace(check=save_and_check), SEED_INPUTS, seed=seed)


def _instrument(target: Target) -> None:
    """Makes the functions of the target's parser report their branches and comparisons."""
    files = target.wire.files()
    for function in gc.get_objects():
        if type(function) is not FunctionType:
            continue
        # The protobuf module compiles a function of this name for each message.
        if function.__code__.co_filename in files or function.__name__ == "generated":
            atheris.instrument_func(function)


class _Checker:
    """Saves the inputs that fail. libFuzzer would stop at the first, and leave the rest unseen."""

    def __init__(self, target: Target, failures: Path) -> None:
        self._target = target
        self._failures = failures
        self._counts: Counter[tuple[str, int | None]] = Counter()

    def check(self, data: bytes) -> None:
        try:
            self._target.check(self._target.wire.decode(data))
        except Exception as error:
            frame = traceback.extract_tb(error.__traceback__)[-1]
            line = (frame.filename, frame.lineno)
            self._counts[line] += 1
            if self._counts[line] <= FAILURES_KEPT_PER_LINE:
                _save(data, self._failures)


def _save(data: bytes, directory: Path) -> None:
    """Names the file as libFuzzer does, so that no input is stored twice."""
    (directory / hashlib.sha1(data).hexdigest()).write_bytes(data)


if __name__ == "__main__":
    main()
