"""Stores the outcome of each part, and decides which outcomes still hold."""

import json
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path

from scripts.release.model import Part, Step


@dataclass(frozen=True)
class Result:
    command: str
    commit: str
    passed: bool
    seconds: float
    log: str


class Checkout:
    """A Git working tree, with the results of all runs in it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.directory = root / "build" / "release"
        self._file = self.directory / "results.jsonl"

    def head(self) -> str:
        return self._git("rev-parse", "HEAD").strip()

    def changes_since(self, commit: str, step: Step) -> list[str]:
        """Returns the files of the working tree that `step` may read and `commit` differs in."""
        paths = ("--", ".", *(f":(exclude){path}" for path in step.unread))
        changed = self._git("diff", "--name-only", commit, *paths)
        untracked = self._git("ls-files", "--others", "--exclude-standard", *paths)
        return (changed + untracked).splitlines()

    def record(self, result: Result) -> None:
        """Appends a line, so that runs of different steps can share the file."""
        with self._file.open("a") as file:
            file.write(json.dumps(asdict(result)) + "\n")

    def results(self, step: Step) -> list[Result]:
        """Returns the results of `step` on any commit, oldest first."""
        lines = self._file.read_text().splitlines() if self._file.exists() else []
        results = (Result(**json.loads(line)) for line in lines)
        commands = {part.command for part in step.parts}
        return [result for result in results if result.command in commands]

    def valid_results(self, step: Step) -> dict[Part, list[Result]]:
        """Returns each part's results on the files as they are now, oldest first."""
        results = self.results(step)
        commits = {result.commit for result in results}
        valid = {commit for commit in commits if self._is_current(commit, step)}
        return {
            part: [
                each for each in results if each.command == part.command and each.commit in valid
            ]
            for part in step.parts
        }

    def _is_current(self, commit: str, step: Step) -> bool:
        try:
            return not self.changes_since(commit, step)
        except subprocess.CalledProcessError:
            return False  # Git has pruned the commit, as it may after a rebase.

    def _git(self, *arguments: str) -> str:
        command = ("git", "-C", str(self.root), *arguments)
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout
