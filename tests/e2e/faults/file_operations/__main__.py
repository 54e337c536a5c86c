"""Fails every file operation in turn, and exits with status 1 if that does harm."""

import argparse
import gc
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.e2e.faults.shim import MISSING, Calls, Shim, compiled


def main():
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--phases", help="names from phases.py, with commas (default: all)")
    parser.add_argument("--faults", help="names from sweep.py, with commas (default: all)")
    parser.add_argument("--stride", type=int, default=1, help="fail only every n-th read and write")
    parser.add_argument("--sync-stride", type=int, default=1, help="likewise for all other calls")
    parser.add_argument("--seed", type=int, default=1, help="selects where the strides begin")
    parser.add_argument("--preloaded-in", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if compiled() is None:
        return MISSING
    if arguments.preloaded_in:
        return run_sweeps(arguments)
    # The shim decides what an fsync does, so a real disk would only take time.
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(dir=memory) as name:
        directory = Path(name).resolve()
        environment = make_shim(directory).environment()
        return subprocess.call(["env", *environment, *sys.orig_argv, f"--preloaded-in={directory}"])


def make_shim(directory):
    return Shim(compiled(), directory / "run" / "disk", directory / "control")


def run_sweeps(arguments):
    # Only the process that has the shim needs the server's code.
    from tests.e2e.faults.file_operations.phases import PHASES
    from tests.e2e.faults.file_operations.sweep import FAULTS, Sweep

    gc.freeze()
    shim = make_shim(arguments.preloaded_in)
    rng = random.Random(arguments.seed)
    status = 0
    for phase in arguments.phases.split(",") if arguments.phases else PHASES:
        sweep = Sweep(shim, arguments.preloaded_in / "run", PHASES[phase])
        for name in arguments.faults.split(",") if arguments.faults else FAULTS:
            for fault, stride in divide(FAULTS[name], arguments.stride, arguments.sync_stride):
                for number, harm in sweep.violations(fault, rng.randint(1, stride), stride):
                    print(f"{phase}: {name} at {number} of {fault.calls.name}: {harm}", flush=True)
                    status = 1
        print(f"{phase}: {sweep.runs} faults", flush=True)
    return status


def divide(fault, stride, sync_stride):
    """Returns faults with their strides. Syncs and changes of metadata are few and all differ."""
    is_single_failure = fault.count == 1 and fault.power_cut is None
    if stride == sync_stride or not is_single_failure or fault.calls != Calls.CHANGES:
        return [(fault, stride)]
    return [
        (fault._replace(calls=Calls.SYNCS | Calls.METADATA), sync_stride),
        (fault._replace(calls=Calls.WRITES), stride),
    ]


if __name__ == "__main__":
    sys.exit(main())
