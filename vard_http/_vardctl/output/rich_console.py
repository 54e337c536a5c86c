"""Makes rich's tables and progress bars escape text as `vard_http._util.terminal` does."""

from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from vard_http._util.terminal import escape_controls


class EscapingConsole(Console):
    """Escapes control characters on a terminal, except for rich's own control codes."""

    def render(
        self, renderable: RenderableType, options: ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        for segment in super().render(renderable, options):
            if segment.control or not self.is_terminal:
                yield segment
            else:
                yield Segment(escape_controls(segment.text), segment.style)
