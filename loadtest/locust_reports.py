"""Runs Locust against both HTTP servers of vard_http and against etcd.

It does so for each delay of syncs, keeps Locust's HTML reports, and prints a table of the totals.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import Path

from loadtest.case import MAIN_SYNC_MS
from loadtest.cases.mix import AIOHTTP_FLAGS, USERS, LocustMissing, require_locust, run_locust
from loadtest.cluster import V2_FLAGS, Cluster, NoLeader, StartFailed
from loadtest.options import delays_ms, positive_int
from loadtest.servers import VARD, ServerMissing, reference

_HEADER = (
    "| server and disk | requests | failures | requests/s | p50 ms | p99 ms |\n"
    "| --- | ---: | ---: | ---: | ---: | ---: |"
)


def main(arguments: Sequence[str]) -> int:
    """Runs the benchmark. Returns 1 if it could not run, or if a request has failed."""
    parser = argparse.ArgumentParser(prog="python -m loadtest locust", description=__doc__)
    parser.add_argument("--users", type=positive_int, default=USERS, help="default: %(default)s")
    parser.add_argument(
        "--duration", type=positive_int, default=30, help="seconds per server; default: %(default)s"
    )
    parser.add_argument("--members", type=positive_int, default=3, help="default: %(default)s")
    parser.add_argument(
        "--sync-ms",
        type=delays_ms,
        default=f"{MAIN_SYNC_MS:g},0",
        help="the delays added to each sync, with commas; each is measured; default: %(default)s",
    )
    parser.add_argument("--out", type=Path, default="build/locust", help="default: %(default)s")
    options = parser.parse_args(arguments)
    totals = {}
    try:
        require_locust()
        servers = {
            "builtin": (VARD, V2_FLAGS),
            "aiohttp": (VARD, (*V2_FLAGS, *AIOHTTP_FLAGS)),
            "etcd": (reference("etcd"), V2_FLAGS),
        }
        options.out.mkdir(parents=True, exist_ok=True)
        for sync_ms, (label, (server, flags)) in product(options.sync_ms, servers.items()):
            name = f"{label}-{sync_ms:g}ms" if sync_ms else f"{label}-fast"
            print(f"{name}: {options.users} users for {options.duration} s", file=sys.stderr)
            with Cluster(server, options.members, flags=flags, sync_ms=sync_ms or None) as cluster:
                port = cluster.leader().port
                totals[name] = run_locust(port, options.users, options.duration, options.out / name)
    except (LocustMissing, NoLeader, OSError, ServerMissing, StartFailed) as error:
        print(error, file=sys.stderr)
        return 1
    table = format_totals(totals)
    (options.out / "summary.md").write_text(table + "\n")
    print(table, end="\n\n")
    print("Locust's reports:", *(options.out / f"{name}.html" for name in totals))
    return 1 if any(int(total["Failure Count"]) for total in totals.values()) else 0


def format_totals(totals: Mapping[str, Mapping[str, str]]) -> str:
    """Returns a Markdown table with a row for each server's line of totals."""
    rows = [
        f"| {name} | {total['Request Count']} | {total['Failure Count']}"
        f" | {float(total['Requests/s']):.0f} | {total['50%']} | {total['99%']} |"
        for name, total in totals.items()
    ]
    return "\n".join((_HEADER, *rows))
