"""Measures how much of a parser the inputs of a target execute."""

import json
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from coverage import Coverage


class ParserCoverage:
    """Counts the statements and branches in the functions of some files.

    Code outside functions is left out, because it ran when the files were imported.
    """

    def __init__(self, files: list[str]) -> None:
        self._files = files
        self._coverage = Coverage(
            data_file=None, config_file=False, branch=True, include=self._files
        )

    @contextmanager
    def measuring(self) -> Iterator[None]:
        self._coverage.start()
        try:
            yield
        finally:
            self._coverage.stop()

    def __str__(self) -> str:
        with tempfile.NamedTemporaryFile() as report:
            self._coverage.json_report(self._files, outfile=report.name)
            files = json.load(report)["files"]
        total: Counter[str] = Counter()
        for file in files.values():
            for name, function in file["functions"].items():
                if name:
                    total.update({key: function["summary"][key] for key in _COUNTS})
        return "{} of {} statements, {} of {} branches".format(*(total[key] for key in _COUNTS))


_COUNTS = ("covered_lines", "num_statements", "covered_branches", "num_branches")
