"""Prints what each operation costs, as a Markdown table. `make bench-cost` runs this."""

import argparse
import json
from pathlib import Path

from loadtest import releases
from tests.harness.paths import ROOT
from tests.release.perf.cost import measure
from tests.release.perf.stepped_cluster import Member, ValgrindMember

OPERATIONS = {1: 512, 64: 2048}
DECIMALS = {"instructions": 0, "system calls": 2, "bytes": 0, "calls": 1, "statements": 2}


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m tests.release.perf", description=__doc__)
    parser.add_argument(
        "--release",
        choices=[releases.LAST_RELEASE],
        help="measure this release instead of the working tree",
    )
    parser.add_argument("--members", type=int, choices=(1, 3), default=1, help="report their sum")
    parser.add_argument("--only", choices=("v2", "JSON", "gRPC"), help="measure one API")
    parser.add_argument("--save", type=Path, help="also write the instructions to this JSON file")
    parser.add_argument("flags", nargs="*", help="after --, further flags for the members")
    return parser.parse_args()


def print_row(*cells):
    print("|", " | ".join(cells), "|")


def main():
    options = parse_arguments()
    source = releases.last_source() if options.release else ROOT
    # Counting calls takes instructions, and valgrind writes bytes, so each has its own run.
    native, emulated = (
        measure(OPERATIONS, source, options.members, member_type, options.only or "", options.flags)
        for member_type in (Member, ValgrindMember)
    )
    print_row("operation", *DECIMALS)
    print_row("---", *["---:"] * len(DECIMALS))
    for row in native:
        cost = native[row] | emulated[row]
        print_row(row, *(f"{cost[unit]:,.{decimals}f}" for unit, decimals in DECIMALS.items()))
    if options.save:
        instructions = {row: round(cost["instructions"]) for row, cost in emulated.items()}
        options.save.write_text(json.dumps(instructions))


if __name__ == "__main__":
    main()
