"""Starts the processes of the benchmarks and of the tests, so that none outlives its run."""

import ctypes
import os
import resource
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

type Limits = Mapping[int, tuple[int, int]]
"""Maps a resource to its soft and hard limit, as `setrlimit` takes them."""

_PR_SET_PDEATHSIG = 1
_LIBC = ctypes.CDLL(None, use_errno=True)


def member_settings(
    name: str, data_dir: Path, client_url: str, listen_peer_url: str, peer_url: str
) -> dict[str, str]:
    """Returns the flags in which the members of a cluster differ, for etcd and vard_http alike."""
    return {
        "name": name,
        "data-dir": str(data_dir),
        "listen-client-urls": client_url,
        "advertise-client-urls": client_url,
        "listen-peer-urls": listen_peer_url,
        "initial-advertise-peer-urls": peer_url,
    }


def spawn_member(
    command: Sequence[str],
    log: Path,
    *,
    cwd: Path,
    environment: Mapping[str, str] | None = None,
    limits: Limits | None = None,
) -> subprocess.Popen[bytes]:
    """Starts a server as the leader of a new process group, and appends its output to `log`.

    The server is killed when the calling thread exits, so call this from the main thread.
    """
    with log.open("ab") as output:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            cwd=cwd,
            env=environment,
            start_new_session=True,
            preexec_fn=die_with(os.getpid(), limits),
        )


def die_with(parent: int, limits: Limits | None = None) -> Callable[[], None]:
    """Returns a function for a new child, which has it killed when `parent` exits.

    The function also sets the child's `limits`.
    """

    def in_child() -> None:
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        for which, limit in (limits or {}).items():
            resource.setrlimit(which, limit)
        if os.getppid() != parent:  # It has exited before the call of prctl.
            os._exit(1)

    return in_child
