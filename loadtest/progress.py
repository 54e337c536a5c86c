"""This module shows the progress of a long benchmark run on standard error."""

from __future__ import annotations

import sys
import time
from datetime import timedelta
from typing import TextIO

_MIN_PRINT_INTERVAL_SECONDS = 10.0


class Progress:
    """Progress announces each step, its status, and an estimate of the remaining time.

    On a terminal every update rewrites one line. A file gets an update at most every ten seconds.
    """

    def __init__(self, steps: int, stream: TextIO = sys.stderr) -> None:
        self._steps = steps
        self._stream = stream
        self._number = 0
        self._step = ""
        self._started = time.monotonic()
        self._printed_at = 0.0

    def begin(self, step: str) -> None:
        """Announces the next step."""
        self._number += 1
        self._step = f"[{self._number}/{self._steps}] {step}"
        self._printed_at = time.monotonic()
        self._rewrite("")

    def update(self, text: str) -> None:
        """Shows the status of the current step."""
        if self._stream.isatty():
            self._rewrite(text)
        elif time.monotonic() - self._printed_at > _MIN_PRINT_INTERVAL_SECONDS:
            self._printed_at = time.monotonic()
            print(f"{self._step}: {text}", file=self._stream, flush=True)

    def end(self, text: str) -> None:
        """Prints the result of the current step."""
        self._rewrite("")
        print(f"{self._step}: {text}{self._rest()}", file=self._stream, flush=True)

    def _rest(self) -> str:
        left = self._steps - self._number
        if left <= 0:
            return ""
        each = (time.monotonic() - self._started) / self._number
        return f"  (about {timedelta(seconds=round(each * left))} left)"

    def _rewrite(self, text: str) -> None:
        if self._stream.isatty():
            line = f"{self._step}: {text}" if text else self._step
            self._stream.write(f"\r\033[K{line[:110]}")
            if not text:
                self._stream.write("\r")
            self._stream.flush()
