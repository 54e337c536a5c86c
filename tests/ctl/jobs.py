"""What people want of a cluster, typed on a real terminal by somebody who has read nothing.

`python -m tests.ctl.jobs` writes docs/images/terminal-*.svg from it.
"""

from __future__ import annotations

import contextlib
import io
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.terminal_theme import MONOKAI
from rich.text import Text

from tests.harness.cluster import running_cluster
from tests.harness.processes import Server, start_server
from tests.harness.timeouts import PATIENCE
from vard_http.client import Client

IMAGES: Final = Path(__file__).parents[2] / "docs" / "images"
WIDTH: Final = 100

JOBS: Final = {
    "well": ("vardctl status", "vardctl check"),
    "change": (
        "vardctl find timeout",
        "vardctl edit /shop/web/timeout",
        "vardctl get /shop/web/timeout",
    ),
    "who": (
        "vardctl histroy /shop/web/timeout",
        "vardctl history /shop/web/timeout",
        "vardctl restore /shop/web/timeout@{index} --yes",
    ),
}
"""The lines that are typed for each job. The editor writes 45; `index` is that of the old value."""


class Terminal:
    """A shell in tmux, where `vardctl` asks the server."""

    def __init__(self, server: Server, folder: Path) -> None:
        self._tmux = ["tmux", "-f", "/dev/null", "-S", str(folder / "tmux")]
        ready = " ".join([*self._tmux, "wait-for", "-S", "ready"])
        variables = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "PS1": "$ ",
            "PROMPT_COMMAND": ready,
            "EDITOR": "sed -i s/.*/45/",
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "VARDCTL_ENDPOINTS": server.endpoint.client_url,
            "VARDCTL_USERNAME": "ann:pw",
        }
        given = [f"{name}={value}" for name, value in variables.items()]
        shell = ["env", *given, "bash", "--norc", "--noprofile"]
        self._run("new-session", "-d", "-x", str(WIDTH), "-y", "60", *shell)
        self._run("wait-for", "ready")

    def _run(self, *command: str) -> str:
        ran = subprocess.run(
            [*self._tmux, *command], capture_output=True, text=True, timeout=PATIENCE, check=True
        )
        return ran.stdout

    def type(self, line: str) -> str:
        """Types a line, and waits for the next prompt; what is below the line then."""
        self._run("send-keys", "-l", line)
        self._run("send-keys", "Enter")
        self._run("wait-for", "ready")
        shown = self._run("capture-pane", "-p")
        return shown.rpartition(f"$ {line}\n")[2].rstrip().removesuffix("$").rstrip()

    def screen(self) -> str:
        """All that is shown, with its colours, without the last prompt."""
        return re.sub(r"\s*\$\s*$", "", self._run("capture-pane", "-p", "-e"))

    def close(self) -> None:
        self._run("kill-server")


@contextlib.contextmanager
def shop() -> Iterator[tuple[Server, int]]:
    """The settings of a shop, whose time-out bob has just changed, and the index of ann's."""
    with start_server("vard") as server:
        url = server.endpoint.client_url
        with Client(url) as client:
            client.add_role("staff", read=["/*"], write=["/*"])
            for name in ("root", "ann", "bob"):
                client.add_user(name, "pw")
                client.grant_roles(name, ["staff"])
            client.enable_auth()
            client.set("/shop/web/limits.yaml", "connections: 200\ntimeout_ms: 800\n")
            client.set("/shop/web/theme", "calm")
        with Client(url, username="ann", password="pw") as client:
            index = client.set("/shop/web/timeout", "30").node.modified_index
        with Client(url, username="bob", password="pw") as client:
            client.set("/shop/web/timeout", "5")
        yield server, index


@contextlib.contextmanager
def ailing() -> Iterator[tuple[Server, int]]:
    """The leader of three members, of which one has died."""
    with running_cluster("vard", 3) as cluster:
        cluster.followers()[-1].kill()
        yield cluster.leader(), 0


@contextlib.contextmanager
def typed(job: str) -> Iterator[tuple[Terminal, list[str]]]:
    """The terminal after ann has done a job, and what each of its lines printed."""
    with (
        ailing() if job == "well" else shop() as (server, index),
        tempfile.TemporaryDirectory() as folder,
        contextlib.closing(Terminal(server, Path(folder))) as terminal,
    ):
        yield terminal, [terminal.type(line.format(index=index)) for line in JOBS[job]]


def picture(screen: str) -> str:
    """The screen as SVG, which needs no font of elsewhere."""
    console = Console(record=True, width=WIDTH, file=io.StringIO(), force_terminal=True)
    for line in screen.splitlines():
        text = Text.from_ansi(line)
        text.stylize("bold" if text.plain.startswith("$ ") else "")
        console.print(text)
    svg = console.export_svg(title="vardctl", theme=MONOKAI, unique_id="vardctl")
    return re.sub(r"@font-face \{.*?\}", "", svg, flags=re.DOTALL)


if __name__ == "__main__":
    for job in JOBS:
        with typed(job) as (terminal, _):
            (IMAGES / f"terminal-{job}.svg").write_text(picture(terminal.screen()))
