"""Keeping Kubernetes on loopback: by a network namespace, and by checking its sockets."""

from __future__ import annotations

import contextlib
import fcntl
import ipaddress
import os
import shutil
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

_INSIDE = "KUBERNETES_TEST_ISOLATED"
_UNSHARE = ("unshare", "--net", "--map-current-user", "--keep-caps")

_SIOCSIFFLAGS = 0x8914
_IFF_UP = 1
_IFREQ = struct.Struct("16sH22x")
"""An interface's name and flags; see netdevice(7)."""


def isolate() -> bool:
    """Run this program again in a network namespace that has only loopback.

    Returns True in there, and False if the system allows no such namespace.
    """
    if os.environ.get(_INSIDE):
        with socket.socket() as any_socket:
            fcntl.ioctl(any_socket, _SIOCSIFFLAGS, _IFREQ.pack(b"lo", _IFF_UP))
        return True
    probe = [*_UNSHARE, "true"]
    if shutil.which("unshare") and subprocess.run(probe, capture_output=True).returncode == 0:
        os.execvpe("unshare", [*_UNSHARE, *sys.orig_argv], {**os.environ, _INSIDE: "1"})
    return False


def foreign_addresses(pid: int) -> set[str]:
    """Return the addresses other than loopback that a process is bound or connected to."""
    sockets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            sockets.add(os.readlink(descriptor))
    found = set()
    for local, remote, inode in _sockets(pid):
        if f"socket:[{inode}]" in sockets:
            used = [local] if remote.is_unspecified else [local, remote]
            found |= {str(address) for address in used if not address.is_loopback}
    return found


Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def _sockets(pid: int) -> Iterator[tuple[Address, Address, str]]:
    for table in ("tcp", "tcp6", "udp", "udp6"):
        path = Path(f"/proc/{pid}/net/{table}")
        for line in path.read_text().splitlines()[1:] if path.exists() else ():
            _, local, remote, *_, inode = line.split()[:10]
            yield _address(local), _address(remote), inode


def _address(text: str) -> Address:
    """Parse `ADDRESS:PORT` of /proc/net/tcp, whose address is 32-bit words in host byte order."""
    digits = text.partition(":")[0]
    words = (int(digits[at : at + 8], 16) for at in range(0, len(digits), 8))
    address = ipaddress.ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return getattr(address, "ipv4_mapped", None) or address
