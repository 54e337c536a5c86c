"""`python -m scripts.examples PAGE` updates the output of the curl examples in a page of the docs.

It runs the page's commands against a new member and writes their real output into the page.
"""

import sys
from pathlib import Path

from tests.harness.servers.processes import start_server
from tests.release.packaging.examples import find_examples, output_matches, run_example


def update(page: Path) -> None:
    """Replaces the output of each example, except where an abridged one still matches."""
    text = page.read_text()
    with start_server("vard") as server:
        results = [(example, run_example(example, server)) for example in find_examples(text)]
    lines = text.splitlines()
    # The last example is replaced first, so that the line numbers of the others stay valid.
    for example, output in reversed(results):
        if "…" in example.output and output_matches(example.output, output):
            continue
        indented = [f"{example.indent}{line}".rstrip() for line in output.splitlines()]
        lines[example.output_start : example.end] = indented
    page.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    update(Path(sys.argv[1]))
