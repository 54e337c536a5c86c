"""Runs vardctl with a terminal as its output."""

import contextlib
import io

from tests.harness.servers.processes import Server
from vard_http._vardctl.main import main
from vard_http._vardctl.output.console import console


class Screen(io.TextIOWrapper):
    """Captures output while claiming to be a terminal."""

    def __init__(self) -> None:
        super().__init__(io.BytesIO(), encoding="utf-8", write_through=True)

    def isatty(self) -> bool:
        return True

    def text(self) -> str:
        return self.buffer.getvalue().decode(errors="replace")


def on_a_terminal(server: Server, *arguments: str) -> str:
    screen = Screen()
    console.cache_clear()  # a console remembers whether its stream shows colours
    with contextlib.redirect_stdout(screen), contextlib.redirect_stderr(screen):
        main(["--endpoints", server.endpoint.client_url, *arguments])
    console.cache_clear()
    return screen.text()
