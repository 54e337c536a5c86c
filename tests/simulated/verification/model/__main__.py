"""Runs the model checker: python -m tests.simulated.verification.model --scope NAME --wide."""

import argparse
import sys

import msgspec

from tests.simulated.verification.model.scope import Scope
from tests.simulated.verification.model.scopes import SCOPES
from tests.simulated.verification.model.search import SearchResult, explore
from tests.simulated.verification.model.world import Budget


def wider(scope: Scope) -> Scope:
    """Returns `scope` with its wider, slower bounds."""
    return msgspec.structs.replace(scope, bounds=scope.wider, terms=scope.wider_terms)


def bounded(scope: Scope, bounds: list[str]) -> Scope:
    """Returns `scope` with overrides of the form NAME=NUMBER, for `terms` or a Budget field."""
    for bound in bounds:
        name, _, number = bound.partition("=")
        if name == "terms":
            scope = msgspec.structs.replace(scope, terms=int(number))
        elif name in Budget._fields:
            budget = scope.bounds._replace(**{name: int(number)})
            scope = msgspec.structs.replace(scope, bounds=budget)
        else:
            raise SystemExit(f"no bound {name}: terms, {', '.join(Budget._fields)}")
    return scope


def format_bounds(scope: Scope) -> str:
    """Formats the bounds that are not 0."""
    counts = {name: count for name, count in scope.bounds._asdict().items() if count}
    return ", ".join(f"{name}={count}" for name, count in {"terms": scope.terms, **counts}.items())


def format_counts(result: SearchResult) -> str:
    return (
        f"{result.states} distinct states, {result.transitions} transitions, depth {result.depth}"
    )


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulated.verification.model", description=__doc__
    )
    parser.add_argument("--scope", choices=SCOPES, action="append", help="default: all")
    parser.add_argument("--bounds", nargs="*", default=[], metavar="NAME=NUMBER")
    parser.add_argument("--wide", action="store_true", help="use the wider, slower bounds")
    parser.add_argument("--limit", type=int, default=0, help="stop after this many states")
    parser.add_argument("--progress", action="store_true", help="print a line for each depth")
    options = parser.parse_args()
    failures = 0
    for name in options.scope or SCOPES:
        scope = wider(SCOPES[name]) if options.wide else SCOPES[name]
        scope = bounded(scope, options.bounds)
        print(f"{name}: {scope.about}\n  {format_bounds(scope)}", flush=True)
        report = (
            (lambda e: print(f"  ... {format_counts(e)}", flush=True)) if options.progress else None
        )
        result = explore(scope, options.limit, report)
        if result.violation is not None:
            failures += 1
            print(result.trace)
        coverage = "all of them" if result.finished else "not all"
        print(f"  {format_counts(result)} ({coverage})", flush=True)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
