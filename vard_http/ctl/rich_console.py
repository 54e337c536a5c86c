"""rich's console for tables and progress, with the escaping of `vard_http.terminal`."""

from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from vard_http.terminal import escape_controls


class EscapingConsole(Console):
    """On a terminal, only rich's own control codes are written as they are."""

    def render(
        self, renderable: RenderableType, options: ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        for segment in super().render(renderable, options):
            if segment.control or not self.is_terminal:
                yield segment
            else:
                yield Segment(escape_controls(segment.text), segment.style)
