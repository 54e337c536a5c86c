"""Extracts the example commands from docs/migration.md."""

from __future__ import annotations

import re
from pathlib import Path

GUIDE = Path(__file__).parents[2] / "docs" / "migration.md"


def guide_commands(heading: str) -> list[str]:
    """Returns the commands in the section with that heading, with continuation lines joined."""
    text = GUIDE.read_text(encoding="utf-8")
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    typed = re.sub(r"\\\n", "", "".join(re.findall(r"^    +(.*\n)", section, re.MULTILINE)))
    return typed.splitlines()
