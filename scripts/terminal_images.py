"""Writes docs/images/terminal-*.svg, the pictures of vardctl in a terminal.

Run it as `python -m scripts.terminal_images`. It types the scenarios of
tests/e2e/vardctl/scenarios.py into tmux and renders the screen.
"""

import io
import re
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.terminal_theme import MONOKAI
from rich.text import Text

from tests.e2e.vardctl.scenarios import SCENARIOS, TERMINAL_COLUMNS, run_scenario

IMAGES: Final = Path(__file__).parents[1] / "docs" / "images"


def render_svg(screen: str) -> str:
    """Returns the screen as an SVG image that loads no external font."""
    console = Console(record=True, width=TERMINAL_COLUMNS, file=io.StringIO(), force_terminal=True)
    for line in screen.splitlines():
        text = Text.from_ansi(line)
        text.stylize("bold" if text.plain.startswith("$ ") else "")
        console.print(text)
    svg = console.export_svg(title="vardctl", theme=MONOKAI, unique_id="vardctl")
    return re.sub(r"@font-face \{.*?\}", "", svg, flags=re.DOTALL)


def main() -> None:
    """Writes one image for each scenario."""
    for name in SCENARIOS:
        with run_scenario(name) as (terminal, _):
            (IMAGES / f"terminal-{name}.svg").write_text(render_svg(terminal.screen()))


if __name__ == "__main__":
    main()
