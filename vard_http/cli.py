"""The command `vard-http`."""

import os
import signal
import sys
from collections.abc import Coroutine, Sequence
from pathlib import Path
from typing import Any

import structlog
import uvloop

from vard_http import logs
from vard_http.backup import command
from vard_http.config import Config, ConfigError, InformationRequested, load
from vard_http.config.setting import verification_error
from vard_http.gocompat.govalues import quote
from vard_http.net.tls import TlsError
from vard_http.replica import StartError
from vard_http.server import gateway, moving, process
from vard_http.server.discovery import ClusterFull, DiscoveryError
from vard_http.server.member import run_member
from vard_http.server.proxy.forwarding import PROXY_DIRECTORY, run_proxy
from vard_http.statemachine import UnknownCommand
from vard_http.storage import StorageError, StorageFailed, exists

log = structlog.get_logger("main")

_REASONS = (
    *(ConfigError, DiscoveryError, OSError, StartError),
    *(StorageError, StorageFailed, TlsError, UnknownCommand),
)
"""What ends a start with a line in the log."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run a member, or the command that the first argument names; returns the exit status."""
    argv = sys.argv[1:] if argv is None else argv
    if argv and argv[0] in (*command.COMMANDS, "move"):
        return command.main(argv, move=moving.move)
    if argv and argv[0] == "dev":
        from vard_http.dev import session as dev  # no member waits for what it imports

        return dev.main(argv)
    behind = None
    try:
        if argv and argv[0] == "gateway":
            behind, argv = gateway.read_options(argv[1:])
        config = load(argv, os.environ)
    except InformationRequested as information:
        print(information.text)
        return 0
    except ConfigError as error:
        print(f"{error}\n{error.usage}".rstrip(), file=sys.stderr)
        return error.exit_code
    try:
        logs.configure(config)
    except OSError as error:
        path, reason = error.filename, (error.strerror or str(error)).lower()
        unopened = verification_error(f"open sink {quote(path)}: open {path}: {reason}")
        print(unopened, file=sys.stderr)
        return 1
    for warning in config.warnings:
        log.warning(warning)
    return _run(gateway.run_gateway(config, behind) if behind else _member_or_proxy(config))


def _run(role: Coroutine[Any, Any, signal.Signals | None]) -> int:
    try:
        received = uvloop.run(role)
    except process.Stopped as early:
        received = early.signal
    except _REASONS as error:
        log.critical(str(error))
        return 1
    return process.exit_by_signal(received) if received is not None else 0


async def _member_or_proxy(config: Config) -> signal.Signals | None:
    """Serve as what the data directory was before, else as what the settings ask for.

    Raises what `run_member` and `run_proxy` do, and StartError for a directory that is both.
    """
    data_dir = Path(config.data_dir)
    member, proxy = exists(data_dir), (data_dir / PROXY_DIRECTORY).exists()
    if member and proxy:
        raise StartError("invalid datadir. Both member and proxy directories exist.")
    if member and config.proxy != "off":
        log.warning("--proxy ignored: the data directory is that of a member")
    if proxy or (config.proxy != "off" and not member):
        return await run_proxy(config)
    try:
        return await run_member(config)
    except ClusterFull:
        if config.discovery_fallback != "proxy":
            raise
    log.info("discovery cluster full, falling back to proxy", notice=True)
    return await run_proxy(config)
