"""Runs a cluster for two hours, under load and faults.

python -m tests.e2e.endurance --minutes 2 --fault-seconds 15
"""

import argparse
import asyncio
import random
import sys
import tempfile
from pathlib import Path

from tests.e2e.endurance.run import Plan, Run
from tests.e2e.endurance.secure_site import SecureSite
from tests.e2e.endurance.site import BareSite

SITES = {"bare": BareSite, "secure": SecureSite}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.endurance", description=__doc__)
    parser.add_argument("--site", choices=SITES, default="secure", help="how members are set up")
    parser.add_argument("--minutes", type=float, default=120.0)
    parser.add_argument("--fault-seconds", type=float, default=180.0, help="time between faults")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    parser.add_argument("--out", type=Path, help="new directory for logs, data and samples")
    options = parser.parse_args()
    out = (options.out or Path(tempfile.mkdtemp(prefix="vard-http-endurance-"))).resolve()
    out.mkdir(parents=True, exist_ok=True)
    plan = Plan(options.minutes * 60, options.fault_seconds, options.seed, SITES[options.site])
    print(f"{options.minutes:g} minutes, seed {plan.seed}, in {out}", flush=True)
    verdicts = asyncio.run(Run(plan, out).verdicts())
    for verdict in verdicts:
        print(f"{verdict.outcome:>8}  {verdict.name}: {verdict.detail}")
    passed = all(verdict.outcome == "holds" for verdict in verdicts)
    print("Passed." if passed else "FAILED.")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
