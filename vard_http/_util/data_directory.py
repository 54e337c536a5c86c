"""Recognizes a member's data directory, for commands that import nothing of the server."""

import os
from pathlib import Path
from typing import Final

DATABASE: Final = "vard.db"


def is_in_data_directory(path: Path) -> bool:
    return any(os.path.exists(parent / DATABASE) for parent in path.resolve().parents)
