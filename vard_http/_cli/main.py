"""The `vard-http` command: it runs a subcommand, or else a member or a proxy.

Each of these is imported only when it is used, so that the others start sooner.
The server's own flags have etcd's syntax and are parsed in _config/.
"""

import os
import signal
import sys
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import uvloop

from vard_http._config import Config, ConfigError, InformationRequested, load
from vard_http._config.setting import verification_error
from vard_http._gocompat.govalues import quote
from vard_http._listener.tls import TlsError
from vard_http._replica import StartError
from vard_http._server import process
from vard_http._server.discovery.common import ClusterFull, DiscoveryError
from vard_http._server.proxy import PROXY_DIRECTORY
from vard_http._statemachine import UnknownCommand
from vard_http._storage import StorageError, StorageFailed, exists
from vard_http._util.logger import Logger
from vard_http._util.output import run_reporting_errors

log = Logger("main")

SUBCOMMANDS: Final = {
    "add-member": "vard_http._cli.deploy.commands:add_member",
    "backup": "vard_http._cli.backup:backup",
    "dev": "vard_http._cli.dev.cli:dev",
    "gateway": "vard_http._cli.gateway:gateway",
    "import": "vard_http._cli.backup:import_",
    "init": "vard_http._cli.deploy.commands:init",
    "inspect": "vard_http._cli.inspect:inspect",
    "install": "vard_http._cli.deploy.commands:install",
    "issue": "vard_http._cli.deploy.commands:issue",
    "move": "vard_http._cli.move:move",
    "remove-member": "vard_http._cli.deploy.commands:remove_member",
    "renew": "vard_http._cli.deploy.commands:renew",
    "resize": "vard_http._cli.resize:resize",
    "restore": "vard_http._cli.backup:restore",
    "revoke": "vard_http._cli.deploy.commands:revoke",
    "salvage": "vard_http._cli.backup:salvage",
}
"""Says where each click command is defined. It is here so that a member need not import click."""

type _Server = Coroutine[Any, Any, signal.Signals | None]

_FATAL_ERRORS: Final = (
    ConfigError,
    DiscoveryError,
    OSError,
    StartError,
    StorageError,
    StorageFailed,
    TlsError,
    UnknownCommand,
)
"""These errors stop the server with one log line instead of a traceback."""

_SNAPSHOT_USAGE: Final = (
    "Usage: vard-http snapshot restore [OPTIONS] FILE\n"
    "       vard-http snapshot status [OPTIONS] FILE\n"
    "`vard-http backup` and `etcdctl snapshot save` write such a file."
)


def main(argv: Sequence[str] | None = None) -> int:
    """Runs the subcommand that the first argument names, or a server. Returns the exit status."""
    argv = sys.argv[1:] if argv is None else argv
    return run_reporting_errors(partial(_run_command_line, argv), "vard-http: ")


def _run_command_line(argv: Sequence[str]) -> int:
    argv = _with_command_first(argv)
    match _without_etcdutl_spelling(argv):
        case [name, *arguments] if name in SUBCOMMANDS:
            from vard_http._cli.group import LazyGroup

            return LazyGroup(SUBCOMMANDS).run(name, arguments)
        case ["snapshot", *_]:
            print(_SNAPSHOT_USAGE, file=sys.stderr)
            return 2
        case _:
            return serve(argv, _member_or_proxy)


def _with_command_first(argv: Sequence[str]) -> Sequence[str]:
    """Moves a leading `--json` behind the command, which is where its options are."""
    match argv:
        case ["--json", name, *arguments] if name != "snapshot" and not name.startswith("-"):
            return [name, "--json", *arguments]
        case _:
            return argv


def _without_etcdutl_spelling(argv: Sequence[str]) -> Sequence[str]:
    """Translates `snapshot restore` and `snapshot status`. As with etcdutl, flags may precede.

    etcd's command restores the exact state, unless it is given another --bump-revision.
    """
    for at in range(len(argv)):
        if tuple(argv[at : at + 2]) == ("snapshot", "restore"):
            is_bumped = any(word.startswith("--bump-revision") for word in argv)
            default = [] if is_bumped else ["--bump-revision=0"]
            return ["restore", *default, *argv[:at], *argv[at + 2 :]]
        if tuple(argv[at : at + 2]) == ("snapshot", "status"):
            return ["inspect", *argv[:at], *argv[at + 2 :]]
    return argv


def serve(flags: Sequence[str], run: Callable[[Config], _Server], *, gateway: bool = False) -> int:
    """Runs a server with the configuration that `flags` give. Returns the exit status."""
    from vard_http._config.log import setup as logs

    try:
        config = load(flags, os.environ, gateway=gateway)
    except InformationRequested as information:
        print(information.text, flush=True)
        return 0
    except ConfigError as error:
        print(f"{error}\n{error.usage}".rstrip(), file=sys.stderr)
        # etcd's statuses would not let systemd tell this from a failure that may pass.
        return os.EX_CONFIG if os.environ.get("NOTIFY_SOCKET") else error.exit_code
    try:
        logs.configure(config)
    except OSError as error:
        path = error.filename
        reason = (error.strerror or str(error)).lower()
        message = verification_error(f"open sink {quote(path)}: open {path}: {reason}")
        print(message, file=sys.stderr)
        return 1
    for warning in config.warnings:
        log.warning(warning)
    return _run(run(config))


def _run(server: _Server) -> int:
    """Runs `server` until it stops. If a signal stopped it, the process exits by that signal."""
    try:
        received = uvloop.run(server)
    except process.Stopped as stopped:  # the signal arrived during startup
        received = stopped.signal
    except _FATAL_ERRORS as error:
        log.critical(str(error))
        return 1
    return process.exit_by_signal(received) if received is not None else 0


async def _member_or_proxy(config: Config) -> signal.Signals | None:
    """Runs a member or a proxy. An existing data directory decides which; otherwise --proxy does.

    Raises the errors of `run_member` and `run_proxy`, and StartError if they disagree.
    """
    from vard_http._server.standalone import run_member

    data_dir = Path(config.data_dir)
    was_member = exists(data_dir)
    was_proxy = (data_dir / PROXY_DIRECTORY).exists()
    if was_member and was_proxy:
        raise StartError("invalid datadir. Both member and proxy directories exist.")
    if was_member and config.proxy != "off":
        raise StartError(
            f"--proxy would have no effect, because {data_dir} is the data directory of a member;"
            " remove --proxy, or give the proxy another --data-dir"
        )
    if was_proxy or config.proxy != "off":
        return await _run_proxy(config)
    try:
        return await run_member(config)
    except ClusterFull:
        if config.discovery_fallback != "proxy":
            raise
    log.info("discovery cluster full, falling back to proxy", notice=True)
    return await _run_proxy(config)


async def _run_proxy(config: Config) -> signal.Signals:
    from vard_http._server.proxy.main import run_proxy

    return await run_proxy(config)
