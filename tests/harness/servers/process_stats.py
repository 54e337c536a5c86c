"""Reads a server's memory and CPU usage from /proc."""

from pathlib import Path

from loadtest import procfs
from tests.harness.servers.processes import Server


def memory_bytes(server: Server, field: str = "VmRSS") -> int:
    """Returns the resident memory of the process, or its peak if `field` is "VmHWM"."""
    status = Path(f"/proc/{server.pid}/status").read_text()
    return int(procfs.parse_memory(status, field) * (1 << 20))


def cpu_seconds(server: Server) -> float:
    """Returns the user and system CPU time that the process has consumed."""
    return procfs.cpu_seconds(server.pid)
