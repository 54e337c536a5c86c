"""Runs `deno lint` with the rules in deno.json.

Its rule against undefined names knows only Deno's globals and has no option for more, so the
reports on those of browsers and Node are dropped here.
"""

import json
import os
import subprocess
import sys

from deno import find_deno_bin

BROWSER_GLOBALS = ("ResizeObserver", "document", "history", "requestAnimationFrame")
NODE_GLOBALS = ("process", "require")


def is_known_global(problem: dict[str, str]) -> bool:
    known = BROWSER_GLOBALS if "/_ui/static/" in problem["filename"] else NODE_GLOBALS
    return problem["code"] == "no-undef" and problem["message"].split()[0] in known


def main() -> int:
    result = subprocess.run(
        [find_deno_bin(), "lint", "--json"],
        env={**os.environ, "DENO_DIR": ".cache/deno", "DENO_NO_UPDATE_CHECK": "1"},
        stdout=subprocess.PIPE,
        check=False,
    )
    if not result.stdout:  # Deno has printed why.
        return 1
    report = json.loads(result.stdout)
    problems = [f"{error['file_path']}: {error['message']}" for error in report["errors"]]
    for problem in report["diagnostics"]:
        if not is_known_global(problem):
            place = f"{problem['filename']}:{problem['range']['start']['line']}"
            problems.append(f"{place}: {problem['message']} ({problem['code']})")
    print(*problems, f"{len(problems)} problems in the JavaScript", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
