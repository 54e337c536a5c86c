"""Confines Kubernetes to loopback with a network namespace, and checks its sockets."""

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

_ISOLATED_VARIABLE = "KUBERNETES_TEST_ISOLATED"
_UNSHARE = ("unshare", "--net", "--mount", "--map-current-user", "--keep-caps")

_SIOCSIFFLAGS = 0x8914
_IFF_UP = 1
_IFREQ = struct.Struct("16sH22x")
"""This is `struct ifreq` with an interface's name and flags. See netdevice(7)."""


def is_isolated() -> bool:
    return bool(os.environ.get(_ISOLATED_VARIABLE))


def can_isolate() -> bool:
    if not shutil.which("unshare"):
        return False
    return subprocess.run([*_UNSHARE, "true"], capture_output=True).returncode == 0


def isolate() -> bool:
    """Re-executes this program in a network namespace that has only loopback, with own mounts.

    Returns True inside the namespace, and False if the system does not allow one.
    """
    if is_isolated():
        # In a new namespace, the loopback interface is down.
        with socket.socket() as any_socket:
            fcntl.ioctl(any_socket, _SIOCSIFFLAGS, _IFREQ.pack(b"lo", _IFF_UP))
        return True
    if can_isolate():
        os.execvpe("unshare", [*_UNSHARE, *sys.orig_argv], {**os.environ, _ISOLATED_VARIABLE: "1"})
    return False


def non_loopback_addresses(pid: int) -> set[str]:
    """Returns the addresses other than loopback that a process is bound or connected to."""
    sockets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            sockets.add(os.readlink(descriptor))
    addresses = set()
    for local, remote, inode in _list_sockets(pid):
        if f"socket:[{inode}]" in sockets:
            used = [local] if remote.is_unspecified else [local, remote]
            addresses |= {str(address) for address in used if not address.is_loopback}
    return addresses


Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def _list_sockets(pid: int) -> Iterator[tuple[Address, Address, str]]:
    """Yields the local address, remote address and inode of each socket in the namespace."""
    for table in ("tcp", "tcp6", "udp", "udp6"):
        path = Path(f"/proc/{pid}/net/{table}")
        if not path.exists():
            continue
        for line in path.read_text().splitlines()[1:]:
            _, local, remote, *_, inode = line.split()[:10]
            yield _parse_address(local), _parse_address(remote), inode


def _parse_address(text: str) -> Address:
    """Parses `ADDRESS:PORT` from /proc/net. The address is 32-bit hex words in host byte order."""
    digits = text.partition(":")[0]
    words = (int(digits[offset : offset + 8], 16) for offset in range(0, len(digits), 8))
    address = ipaddress.ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return getattr(address, "ipv4_mapped", None) or address
