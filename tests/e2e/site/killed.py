"""Runs a command and kills it: `python -m tests.e2e.site.killed STEP PROGRAM ARGUMENT...`.

A step ends with each sync of a file or directory, and with each call to the cluster. A command that
has fewer steps than STEP is killed when it has succeeded. A command that fails keeps its status.
"""

import itertools
import os
import signal
import sys

from vard_http.__main__ import ctl, main
from vard_http.client.base import BlockingBaseClient


def run_until(last_step, program):
    steps = itertools.count(1)

    def die(when):
        print(f"Killed after {when}.", file=sys.stderr, flush=True)
        os.kill(os.getpid(), signal.SIGKILL)

    def counted(function):
        def step(*arguments, **options):
            result = function(*arguments, **options)
            if next(steps) == last_step:
                die(f"step {last_step}, a {function.__name__}")
            return result

        return step

    os.fsync = counted(os.fsync)
    BlockingBaseClient.call = counted(BlockingBaseClient.call)
    if status := program():
        sys.exit(status)
    die(f"all {next(steps) - 1} steps")


if __name__ == "__main__":
    run_until(int(sys.argv.pop(1)), {"vard-http": main, "vardctl": ctl}[sys.argv.pop(1)])
