"""Prints what has passed on which commit, and why the rest has not."""

from collections import Counter
from collections.abc import Iterator, Sequence

from scripts.release.model import Step
from scripts.release.results import Checkout, Result


def print_report(checkout: Checkout, steps: Sequence[Step]) -> bool:
    """Returns whether all parts of `steps` have passed on the files as they are now."""
    head = checkout.head()
    width = max(len(step.name) for step in steps)
    incomplete = []
    print(f"Release checks at {head[:8]}")
    for step in steps:
        valid = checkout.valid_results(step)
        passed = [results[-1] for results in valid.values() if results and results[-1].passed]
        commits = ", ".join(dict.fromkeys(result.commit[:8] for result in passed))
        where = f" on {commits}" if commits else ""
        print(f"{step.name:<{width}}  {len(passed)} of {len(step.parts)} passed{where}")
        notes: list[str] = []
        for part, results in valid.items():
            if results:
                notes += _failures(results)
            elif missing := part.missing():
                notes.append(f"cannot run here, needs {missing}: {part.command}")
        if len(passed) < len(step.parts):
            incomplete.append(step.name)
            if changed := checkout.changes_since(head, step):
                more = f" and {len(changed) - 1} more" if len(changed) > 1 else ""
                notes.append(f"waits for a commit of {changed[0]}{more}")
            current = {result.commit for results in valid.values() for result in results}
            notes += _outdated_passes(checkout, step, current)
        for note in notes:
            print(f"    {note}")
    print(f"Not complete: {', '.join(incomplete)}" if incomplete else "All of these have passed.")
    return not incomplete


def _failures(results: Sequence[Result]) -> Iterator[str]:
    """A later pass does not hide a failure, because a check that fails now and then has a cause."""
    verdict = "failed before it passed" if results[-1].passed else "FAILED"
    for result in results:
        if not result.passed:
            yield f"{verdict} on {result.commit[:8]}: {result.command}; see {result.log}"


def _outdated_passes(checkout: Checkout, step: Step, current: set[str]) -> Iterator[str]:
    latest = {(result.commit, result.command): result for result in checkout.results(step)}
    counts = Counter(result.commit for result in latest.values() if result.passed)
    for commit, count in counts.items():
        if commit not in current:
            yield f"{count} of {len(step.parts)} passed on {commit[:8]}, before files changed"
