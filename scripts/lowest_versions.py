"""Prints pip constraints with the lowest version of each dependency that pyproject.toml declares.

`make test-lowest` runs the fast tests with them. pip chooses the dependencies of those.
"""

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

PYPROJECT = Path(__file__).parents[1] / "pyproject.toml"

_LOWER_BOUND = re.compile(r"([\w.-]+)(?:\[.*\])?[>=]=([\w.]+)")


def lowest_versions(pyproject: str) -> Iterator[str]:
    """Yields a constraint for each requirement. Raises ValueError if one has no lower bound."""
    project = tomllib.loads(pyproject)["project"]
    for requirements in (project["dependencies"], *project["optional-dependencies"].values()):
        for requirement in requirements:
            if match := _LOWER_BOUND.match(requirement):
                yield f"{match[1]}=={match[2]}"
            elif not requirement.startswith(f"{project['name']}["):
                raise ValueError(f"{requirement} has no lower bound")


if __name__ == "__main__":
    print(*lowest_versions(PYPROJECT.read_text()), sep="\n")
