"""Runs the checks of a release that have no result yet, and reports what has passed.

The exit status is 0 only if every selected step has passed completely.
"""

import argparse
import math
import signal
import time
from collections.abc import Sequence
from pathlib import Path
from threading import Event

from scripts.release.model import Step
from scripts.release.report import print_report
from scripts.release.results import Checkout
from scripts.release.running import run_steps


def main(steps: Sequence[Step], root: Path, arguments: Sequence[str]) -> int:
    options = _parser([step.name for step in steps]).parse_args(arguments)
    selected = [step for step in steps if not options.only or step.name in options.only]
    checkout = Checkout(root)
    if options.list:
        for step in selected:
            print(step.name, *(part.command for part in step.parts), sep="\n    ")
        return 0
    if not options.status:
        stop = _stop_on_signals()
        deadline = time.monotonic() + 60 * options.minutes
        run_steps(checkout, selected, stop, deadline=deadline, retry=options.retry)
    return 0 if print_report(checkout, selected) else 1


def _stop_on_signals() -> Event:
    """A part has a session of its own, so it would outlive this process unless that stops it."""
    stop = Event()
    numbers = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # It is ignored under nohup.
        numbers.append(signal.SIGHUP)
    for number in numbers:
        signal.signal(number, lambda *_: stop.set())
    return stop


def _parser(names: Sequence[str]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("make verify-release FLAGS=", description=__doc__)
    add = parser.add_argument
    add("--status", action="store_true", help="only print the report")
    add("--list", action="store_true", help="only print the steps and their commands")
    add("--only", nargs="+", choices=names, metavar="STEP", help=", ".join(names))
    add("--minutes", type=float, default=math.inf, help="start no part after this time")
    add("--retry", action="store_true", help="also run the parts that have failed")
    return parser
