"""Extracts the example commands from the pages on migration."""

import re

from tests.harness.paths import DOCS


def guide_commands(heading: str, page: str = "guides/migration.md") -> list[str]:
    """Returns the commands in the section with that heading, with continuation lines joined."""
    text = (DOCS / page).read_text(encoding="utf-8")
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    typed = re.sub(r"\\\n", "", "".join(re.findall(r"^    +(.*\n)", section, re.MULTILINE)))
    return typed.splitlines()
