"""Fuzzes for a given time: `python -m tests.simulated.fuzz --seconds 600 --target http`."""

import argparse
import contextlib
import importlib.util
import re
import resource
import secrets
import subprocess
import sys
import time
import traceback
from pathlib import Path

from tests.simulated.fuzz.parser_coverage import ParserCoverage
from tests.simulated.fuzz.target import Target, execute, hang_timeout
from tests.simulated.fuzz.targets import TARGETS

EXAMPLES_PER_BATCH = 500
ADDRESS_SPACE_BYTES = 2 << 30
"""An input that makes the process allocate more than this fails."""


def main() -> None:
    options = _parse_arguments()
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE_BYTES, ADDRESS_SPACE_BYTES))
    seed = secrets.randbits(31) if options.seed is None else options.seed
    print(f"first seed {seed}", flush=True)
    failed = []
    for name in options.target:
        if not options.guided:
            _fuzz_unguided(TARGETS[name], options.seconds, seed)
        elif not _fuzz_guided(TARGETS[name], options.seconds, seed, options.out / name):
            failed.append(name)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.simulated.fuzz", description=__doc__)
    parser.add_argument("--seconds", type=float, default=60.0, help="how long to fuzz each target")
    parser.add_argument("--target", choices=sorted(TARGETS), action="append")
    parser.add_argument("--seed", type=int, help="seed of the first batch (default: random)")
    parser.add_argument(
        "--guided", action="store_true", help="mutate the inputs that reach new code, with atheris"
    )
    parser.add_argument(
        "--out",
        type=Path,
        default=Path("build/fuzz"),
        help="where --guided keeps its inputs, from which a later run continues (%(default)s)",
    )
    options = parser.parse_args()
    available = [name for name, target in TARGETS.items() if target.wire or not options.guided]
    options.target = options.target or available
    if not set(options.target) <= set(available):
        parser.error(f"--guided works for these targets: {', '.join(available)}")
    if options.guided and importlib.util.find_spec("atheris") is None:
        parser.error("--guided needs atheris, which 'make fuzz-guided' installs")
    return options


def _fuzz_unguided(target: Target, seconds: float, seed: int) -> None:
    """Checks generated inputs for `seconds`. Raises the error of the first that fails."""
    coverage = ParserCoverage(target.wire.files()) if target.wire else None
    start = time.monotonic()
    cpu_start = time.process_time()
    executed = 0
    with coverage.measuring() if coverage else contextlib.nullcontext():
        while time.monotonic() - start < seconds:
            executed += execute(target, EXAMPLES_PER_BATCH, seed=seed)
            seed += 1
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    _report(target, executed, time.process_time() - cpu_start, coverage, f"peak memory {peak} MiB")


def _fuzz_guided(target: Target, seconds: float, seed: int, directory: Path) -> bool:
    """Runs atheris for `seconds`, then checks the inputs that it kept. Returns whether all pass."""
    for folder in ("corpus", "failures"):
        (directory / folder).mkdir(parents=True, exist_ok=True)
    log = directory / "libfuzzer.log"
    # To libFuzzer, zero seconds means no limit.
    arguments = (target.name, directory, max(1, round(seconds)), seed)
    cpu_start = _cpu_seconds_of_children()
    with log.open("w") as output:
        command = [sys.executable, "-m", "tests.simulated.fuzz.guided", *map(str, arguments)]
        status = subprocess.run(command, stdout=output, stderr=output, check=False).returncode
    text = log.read_text(errors="replace")
    executed = re.search(r"stat::number_of_executed_units: (\d+)", text)
    if status or executed is None:
        print(*text.splitlines()[-40:], f"{target.name}: atheris failed; see {log}", sep="\n")
        return False
    cpu_seconds = _cpu_seconds_of_children() - cpu_start
    coverage = ParserCoverage(target.wire.files())
    with coverage.measuring():
        failures = sum(not _passes(target, file) for file in sorted(directory.glob("*/*")))
    _report(target, int(executed[1]), cpu_seconds, coverage, f"{failures} failing inputs")
    return not failures


def _passes(target: Target, file: Path) -> bool:
    """Checks a saved input. If it fails, this prints it with its error."""
    case = target.wire.decode(file.read_bytes())
    try:
        with hang_timeout():
            target.check(case)
    except Exception:
        print(f"{file}: {case!r}\n{traceback.format_exc()}")
        return False
    return True


def _cpu_seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _report(target: Target, executed: int, cpu_seconds: float, *details: object) -> None:
    work = f"{target.name:15} {executed:9} executions in {cpu_seconds:.0f} CPU seconds"
    print(work, *filter(None, details), sep="; ", flush=True)


if __name__ == "__main__":
    main()
