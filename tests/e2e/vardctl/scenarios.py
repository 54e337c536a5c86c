"""Types everyday vardctl tasks into a real terminal (tmux), as a new user would.

test_scenarios.py checks the output, and scripts/terminal_images.py renders it for the docs.
"""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import Client

TERMINAL_COLUMNS: Final = 100

SCENARIOS: Final = {
    "check": ("vardctl status", "vardctl check"),
    "edit": (
        "vardctl find timeout",
        "vardctl edit /shop/web/timeout",
        "vardctl get /shop/web/timeout",
    ),
    "history": (
        "vardctl histroy /shop/web/timeout",
        "vardctl history /shop/web/timeout",
        "vardctl undo /shop/web/timeout@{index} --yes",
    ),
}
"""Maps each scenario to its command lines. The editor writes 45; `index` is the old value's."""


class Terminal:
    """Runs a shell in tmux, in which vardctl is configured for `server`."""

    def __init__(self, server: Server, folder: Path) -> None:
        self._tmux = ["tmux", "-f", "/dev/null", "-S", str(folder / "tmux")]
        ready = " ".join([*self._tmux, "wait-for", "-S", "ready"])
        variables = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "PS1": "$ ",
            "PROMPT_COMMAND": ready,
            "EDITOR": "sed -i s/.*/45/",
            "HOME": str(folder),
            # The shell exits after tmux, and would write its history while `folder` is removed.
            "HISTFILE": os.devnull,
            "LANG": "C.UTF-8",
            "VARDCTL_ENDPOINTS": server.endpoint.client_url,
            "VARDCTL_USERNAME": "ann:pw",
        }
        assignments = [f"{name}={value}" for name, value in variables.items()]
        shell = ["env", *assignments, "bash", "--norc", "--noprofile"]
        self._run("new-session", "-d", "-x", str(TERMINAL_COLUMNS), "-y", "60", *shell)
        self._run("wait-for", "ready")

    def _run(self, *command: str) -> str:
        result = subprocess.run(
            [*self._tmux, *command],
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=True,
        )
        return result.stdout

    def type(self, line: str) -> str:
        """Types a line, waits for the next prompt, and returns the command's output."""
        self._run("send-keys", "-l", line)
        self._run("send-keys", "Enter")
        self._run("wait-for", "ready")
        screen = self._run("capture-pane", "-p")
        return screen.rpartition(f"$ {line}\n")[2].rstrip().removesuffix("$").rstrip()

    def screen(self) -> str:
        """Returns the whole screen with its colour codes, without the last prompt."""
        return re.sub(r"\s*\$\s*$", "", self._run("capture-pane", "-p", "-e"))

    def close(self) -> None:
        self._run("kill-server")


@contextlib.contextmanager
def shop() -> Iterator[tuple[Server, int]]:
    """Starts a member with a web shop's settings, in which bob has overwritten ann's timeout.

    Yields the member and the index of ann's write.
    """
    with start_server("vard", ["--unauthenticated-api=v3"]) as server:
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
def cluster_with_dead_follower() -> Iterator[tuple[Server, int]]:
    """Starts three members and kills a follower. Yields the leader and an unused index."""
    with running_cluster("vard", 3) as cluster:
        cluster.followers()[-1].kill()
        yield cluster.leader(), 0


@contextlib.contextmanager
def run_scenario(name: str) -> Iterator[tuple[Terminal, list[str]]]:
    """Types a scenario as the user ann, and yields the terminal and each command's output."""
    with (
        cluster_with_dead_follower() if name == "check" else shop() as (server, index),
        tempfile.TemporaryDirectory() as folder,
        contextlib.closing(Terminal(server, Path(folder))) as terminal,
    ):
        yield terminal, [terminal.type(line.format(index=index)) for line in SCENARIOS[name]]
