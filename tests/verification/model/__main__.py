"""Search scopes to their end: python -m tests.verification.model --scope NAME --wide."""

from __future__ import annotations

import argparse
import sys

import msgspec

from tests.verification.model.scope import Scope
from tests.verification.model.scopes import SCOPES
from tests.verification.model.search import SearchResult, explore
from tests.verification.model.world import Budget


def wider(scope: Scope) -> Scope:
    """`scope` with the bounds for when there is time."""
    return msgspec.structs.replace(scope, bounds=scope.wider, terms=scope.wider_terms)


def bounded(scope: Scope, bounds: list[str]) -> Scope:
    """`scope` with other bounds: NAME=NUMBER of `Budget`, or terms=NUMBER."""
    for bound in bounds:
        name, _, number = bound.partition("=")
        if name == "terms":
            scope = msgspec.structs.replace(scope, terms=int(number))
        elif name in Budget._fields:
            left = scope.bounds._replace(**{name: int(number)})
            scope = msgspec.structs.replace(scope, bounds=left)
        else:
            raise SystemExit(f"no bound {name}: terms, {', '.join(Budget._fields)}")
    return scope


def format_bounds(scope: Scope) -> str:
    """The bounds that are not 0."""
    counts = {name: count for name, count in scope.bounds._asdict().items() if count}
    return ", ".join(f"{name}={count}" for name, count in {"terms": scope.terms, **counts}.items())


def format_counts(explored: SearchResult) -> str:
    return (
        f"{explored.states} distinct states, {explored.transitions} transitions,"
        f" depth {explored.depth}"
    )


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.verification.model", description=__doc__)
    parser.add_argument("--scope", choices=SCOPES, action="append", help="all, unless given")
    parser.add_argument("--bounds", nargs="*", default=[], metavar="NAME=NUMBER")
    parser.add_argument("--wide", action="store_true", help="the bounds for when there is time")
    parser.add_argument("--limit", type=int, default=0, help="stop after so many states")
    parser.add_argument("--progress", action="store_true", help="tell each depth")
    options = parser.parse_args()
    failures = 0
    for name in options.scope or SCOPES:
        scope = wider(SCOPES[name]) if options.wide else SCOPES[name]
        scope = bounded(scope, options.bounds)
        print(f"{name}: {scope.about}\n  {format_bounds(scope)}", flush=True)
        tell = (
            (lambda e: print(f"  ... {format_counts(e)}", flush=True)) if options.progress else None
        )
        explored = explore(scope, options.limit, tell)
        if explored.violation is not None:
            failures += 1
            print(explored.trace)
        end = "all of them" if explored.finished else "not all"
        print(f"  {format_counts(explored)} ({end})", flush=True)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
