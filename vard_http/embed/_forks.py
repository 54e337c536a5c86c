"""Keeps a forked child of the host program from holding a server's ports and its data directory.

A child that does not call exec, such as a worker of `multiprocessing`, inherits every descriptor.
A port would then stay open after its server is killed, a connection would not break, and the
directory would stay locked. So the child closes its copies, and the fork returns only after that.
"""

import contextlib
import os
import select
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from vard_http._util import system

_CHILD_TIMEOUT_MS: Final = 10_000
"""The parent goes on after this long, because another library's handler can block the child."""

_WILDCARD_HOSTS: Final = ("0.0.0.0", "::")


class _Owner(NamedTuple):
    get_listeners: Callable[[], Iterable[socket.socket]]
    files: tuple[Path, ...]


_owners: Final[list[_Owner]] = []

_pipes: Final[dict[int, tuple[int, int]]] = {}
"""Maps each thread that is forking to the pipe on which its child reports that it is done."""


@contextlib.contextmanager
def closed_in_children(
    get_listeners: Callable[[], Iterable[socket.socket]], *files: Path
) -> Iterator[None]:
    """Makes a child that is forked meanwhile close `files`, the listeners and their connections."""
    owner = _Owner(get_listeners, files)
    _owners.append(owner)
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # A child has forgotten it.
            _owners.remove(owner)


def _before_fork() -> None:
    if _owners:
        _pipes[threading.get_ident()] = os.pipe()


def _wait_for_child() -> None:
    if (pipe := _pipes.pop(threading.get_ident(), None)) is None:
        return
    reading, writing = pipe
    os.close(writing)  # If the fork has failed, this ends the wait.
    try:
        poll = select.poll()
        poll.register(reading, select.POLLIN)
        poll.poll(_CHILD_TIMEOUT_MS)
    finally:
        os.close(reading)


def _release_in_child() -> None:
    try:
        if _owners:
            _close_descriptors()
    finally:
        _owners.clear()
        for reading, writing in _pipes.values():
            # Another thread's child may have inherited the pipe, so closing it would not suffice.
            if _pipes.get(threading.get_ident()) == (reading, writing):
                os.write(writing, b"done")
            os.close(reading)
            os.close(writing)
        _pipes.clear()


def _close_descriptors() -> None:
    """Replaces the owners' descriptors with /dev/null. Objects still refer to their numbers."""
    listeners = [each for owner in _owners for each in owner.get_listeners()]
    addresses = list(_unless_gone(lambda listener: listener.getsockname(), listeners))
    files = list(_unless_gone(Path.stat, (path for owner in _owners for path in owner.files)))
    with open(os.devnull, "rb") as null:
        for descriptor in system.open_descriptors():
            with contextlib.suppress(OSError):  # It is not open, or not a socket.
                status = os.fstat(descriptor)
                is_file = any(os.path.samestat(status, file) for file in files)
                if is_file or _is_at(_local_address(descriptor), addresses):
                    os.dup2(null.fileno(), descriptor, inheritable=False)


def _unless_gone[T, R](describe: Callable[[T], R], resources: Iterable[T]) -> Iterator[R]:
    """Describes each resource, and skips one that its server has just closed or deleted."""
    for resource in resources:
        with contextlib.suppress(OSError):
            yield describe(resource)


def _local_address(descriptor: int) -> Any:
    """Returns the address of a stream socket, or None for another socket. Raises OSError."""
    # A default timeout would make the socket non-blocking, and for the parent too. So would the
    # class that gevent puts in the place of `socket.socket`.
    timeout = socket.getdefaulttimeout()
    socket.setdefaulttimeout(None)
    try:
        borrowed = socket.SocketType(fileno=descriptor)
    finally:
        socket.setdefaulttimeout(timeout)
    try:
        return borrowed.getsockname() if borrowed.type == socket.SOCK_STREAM else None
    finally:
        borrowed.detach()


def _is_at(local: Any, listening: list[Any]) -> bool:
    """Returns whether a socket is a listener at one of these addresses, or was accepted by one."""
    if local in listening:
        return True
    wildcards = [each for each in listening if type(each) is tuple and each[0] in _WILDCARD_HOSTS]
    return type(local) is tuple and any(local[1] == port for _, port, *_ in wildcards)


os.register_at_fork(
    before=_before_fork, after_in_parent=_wait_for_child, after_in_child=_release_in_child
)
