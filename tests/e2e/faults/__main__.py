"""Runs fault-injection campaigns on real members.

python -m tests.e2e.faults --nodes 3 --seconds 60 --seed 1
"""

import argparse
import asyncio
import random
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

import msgspec

from tests.e2e.faults.campaign import Plan, Report, run
from tests.e2e.faults.faults import FAULTS
from tests.e2e.faults.shim import MISSING


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.faults", description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, choices=range(3, 10), metavar="N")
    parser.add_argument("--seconds", type=float, default=60.0, help="length of each fault phase")
    parser.add_argument("--runs", type=int, default=1, help="number of runs, on consecutive seeds")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    parser.add_argument("--faults", default="all", help=f"all, or some of {','.join(FAULTS)}")
    parser.add_argument("--clients", type=int, default=6, help="number of register clients")
    parser.add_argument(
        "--local-reads", action="store_true", help="read without a quorum, which is not safe"
    )
    parser.add_argument("--mutant", default="", help="run members with this deliberate lease bug")
    parser.add_argument("--out", type=Path, help="directory for histories and logs")
    options = parser.parse_args()
    faults = sorted(FAULTS) if options.faults == "all" else options.faults.split(",")
    if unknown := set(faults) - set(FAULTS):
        parser.error(f"unknown faults: {', '.join(sorted(unknown))}")
    out = options.out or Path(tempfile.mkdtemp(prefix="vard-http-campaign-"))
    failures = 0
    for seed in range(options.seed, options.seed + options.runs):
        plan = Plan(
            options.nodes,
            options.seconds,
            seed,
            faults,
            options.clients,
            quorum_reads=not options.local_reads,
            mutant=options.mutant,
        )
        directory = out / f"seed-{seed}"
        directory.mkdir(parents=True, exist_ok=True)
        report = asyncio.run(run(plan, directory))
        text = describe(report)
        (directory / "report.txt").write_text(text)
        (directory / "report.json").write_bytes(msgspec.json.encode(report))
        print(f"{text}history: {directory}\n", flush=True)
        failures += not report.holds
    return 1 if failures else 0


def describe(report: Report) -> str:
    """Formats a report as readable text."""
    plan = report.plan
    lines = [f"{plan.nodes} members, {plan.seconds:g} s, seed {plan.seed}"]
    lines += [f"  {entry.at:7.2f}  {entry.what}" for entry in report.timeline]
    lines.append("faults: " + _counts(report.faults))
    if report.skipped_faults:
        lines.append(f"left out: {', '.join(report.skipped_faults)} ({MISSING})")
    lines.append("operations: " + _counts(report.operations))
    lines.append("frames between members: " + _counts(report.network))
    lines += [
        f"{verdict.outcome:>8}  {verdict.name}: {verdict.detail}" for verdict in report.verdicts
    ]
    return "\n".join(lines) + "\n"


def _counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items())) or "none"


if __name__ == "__main__":
    sys.exit(main())
