"""Reads a server's memory and CPU usage from /proc."""

import os
from pathlib import Path

from tests.harness.servers.processes import Server


def memory_bytes(server: Server, field: str = "VmRSS") -> int:
    """Returns the resident memory of the process, or its peak if `field` is "VmHWM"."""
    lines = Path(f"/proc/{server.pid}/status").read_text().splitlines()
    line = next(line for line in lines if line.startswith(f"{field}:"))
    return int(line.split()[1]) * 1024


def cpu_seconds(server: Server) -> float:
    """Returns the user and system CPU time that the process has consumed."""
    # The command name, in parentheses, may contain spaces.
    fields = Path(f"/proc/{server.pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks, system_ticks = map(int, fields[11:13])
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")
