"""`python -m tests.perf` prints the counts beside budget.json; with --record it updates the
file."""

from __future__ import annotations

import asyncio
import sys

from tests.perf.counting import count_all, read_budget, record


def main() -> None:
    counts = asyncio.run(count_all())
    budget = read_budget()
    for name, now in counts.items():
        print(f"{name}: {now.calls} calls, {now.statements} statements a request", end="")
        print(
            f" (budget: {budget[name].calls}, {budget[name].statements})" if name in budget else ""
        )
    if "--record" in sys.argv[1:]:
        record(counts)


if __name__ == "__main__":
    main()
