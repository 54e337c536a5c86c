"""Reads the CPU and memory usage of processes, and machine details, from /proc."""

import os
from contextlib import suppress
from pathlib import Path

_TICKS = os.sysconf("SC_CLK_TCK")


def cpu_seconds(pid: int) -> float:
    """Returns the user and system time of all threads, in steps of one clock tick (10 ms)."""
    return parse_cpu(Path(f"/proc/{pid}/stat").read_text())


def parse_cpu(stat: str) -> float:
    """Returns utime + stime from /proc/PID/stat, whose command name may contain any character."""
    fields = stat.rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / _TICKS


def run_queue_seconds(pid: int) -> float:
    """Returns how long the main thread has waited for a core, or 0 if the kernel does not say."""
    try:
        return int(Path(f"/proc/{pid}/schedstat").read_text().split()[1]) / 1e9
    except FileNotFoundError:
        return 0.0


def stolen_seconds() -> float:
    """Returns the CPU time per core that the hypervisor has withheld from this machine so far."""
    return int(Path("/proc/stat").read_text().split()[8]) / _TICKS / (os.cpu_count() or 1)


def resident_mib(pid: int) -> float:
    """Returns the current resident memory in MiB."""
    return parse_memory(Path(f"/proc/{pid}/status").read_text(), "VmRSS")


def peak_mib(pid: int) -> float:
    """Returns the highest resident memory so far in MiB."""
    return parse_memory(Path(f"/proc/{pid}/status").read_text(), "VmHWM")


def group_mib(group: int, field: str) -> float:
    """Returns the sum of a memory field, such as VmRSS or VmHWM, over a process group, in MiB."""
    total = 0.0
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, KeyError):  # The process has ended.
            if os.getpgid(int(entry.name)) == group:
                total += parse_memory((entry / "status").read_text(), field)
    return total


def parse_memory(status: str, field: str) -> float:
    """Returns a field of /proc/PID/status, converted from kB to MiB. Raises KeyError if absent."""
    for line in status.splitlines():
        name, _, value = line.partition(":")
        if name == field:
            return int(value.split()[0]) / 1024
    raise KeyError(field)


def filesystem(path: Path) -> str:
    """Returns the type of the filesystem that holds `path`, such as ext4."""
    where = path.resolve()
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    holding = [(point, kind) for _, point, kind, *_ in mounts if where.is_relative_to(point)]
    return max(holding, key=lambda mount: len(mount[0]))[1]


def cpu_model() -> str:
    """Returns the name of the CPU model."""
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            return line.partition(":")[2].strip()
    return "unknown"


def memory_gib() -> float:
    """Returns the installed memory in GiB."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / (1 << 30)
