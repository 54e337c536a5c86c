"""The function calls and SQL statements that an operation may take on one member.

`python -m tests.release.perf.budget` records today's counts.
"""

import json
from pathlib import Path

from tests.release.perf.cost import measure

PATH = Path(__file__).with_name("budget.json")
OPERATIONS = {1: 128, 64: 512}


def count():
    return {
        row: {"calls": round(cost["calls"], 1), "statements": round(cost["statements"], 2)}
        for row, cost in measure(OPERATIONS).items()
    }


def read():
    return json.loads(PATH.read_text())


def record():
    lines = [f'    "{row}": {json.dumps(counts)}' for row, counts in count().items()]
    PATH.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    record()
