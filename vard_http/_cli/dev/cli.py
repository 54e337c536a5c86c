"""Parses the arguments of `vard-http dev`, reserves ports and runs a DevSession."""

import asyncio
import contextlib
import tempfile
from pathlib import Path

import click
import msgspec

from vard_http._cli.dev.commands import LEVELS
from vard_http._cli.dev.plan import MAX_NODES, PORTS_PER_NODE, PlanError, reserve
from vard_http._cli.dev.session import DevSession, on_signals
from vard_http._config import ConfigError, InformationRequested
from vard_http._config.loading import parse_command_line
from vard_http._util.terminal import write


@click.command(
    epilog="Ctrl-C, SIGTERM, SIGHUP and `quit` stop all nodes. See docs/reference/tools.md."
)
@click.option(
    "--nodes", type=click.IntRange(1, MAX_NODES), metavar="N", help="Number of nodes (default: 3)."
)
@click.option(
    "--base-port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="Client port of node1, which also uses the next three (default: 12379, if it is free).",
)
@click.option(
    "--port-step",
    "step",
    type=click.IntRange(PORTS_PER_NODE, 30000),
    metavar="N",
    help="Offset between the ports of consecutive nodes (default: 10).",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="Store data and logs in DIR, and reuse an existing cluster there (default: a temporary"
    " directory).",
)
@click.option(
    "--logs",
    type=click.Choice(LEVELS),
    default="info",
    show_default=True,
    help="Which lines of the nodes' logs to show.",
)
@click.option("--standby", is_flag=True, help="Add a one-member standby that follows the cluster.")
@click.argument("flags", nargs=-1, type=click.UNPROCESSED, metavar="[-- FLAGS]...")
def dev(
    data_dir: Path | None,
    logs: str,
    standby: bool,
    flags: tuple[str, ...],
    **plan_options: int | None,
) -> int:
    """Run a local cluster to experiment with and to inject faults into.

    Each node is a separate process that listens on 127.0.0.1. Commands on stdin (`help` lists them)
    kill, pause, restart and partition nodes. FLAGS are passed to each node, for example --
    --election-timeout 500.
    """
    try:
        parse_command_line(flags)
    except (ConfigError, InformationRequested) as error:
        raise click.UsageError(f"invalid FLAGS: {error}") from error
    requested = {field: value for field, value in plan_options.items() if value is not None}
    try:
        return asyncio.run(_run(requested, data_dir, logs, flags, standby))
    except (PlanError, msgspec.DecodeError) as error:
        write(f"vard-http dev: {error}", err=True)
        return click.UsageError.exit_code


async def _run(
    requested: dict[str, int],
    data_dir: Path | None,
    level: str,
    flags: tuple[str, ...],
    standby: bool,
) -> int:
    stop = asyncio.Event()
    on_signals(stop.set)
    with contextlib.ExitStack() as cleanup:
        if data_dir is None:
            temporary = tempfile.TemporaryDirectory(prefix="vard-http-dev-")
            data_dir = Path(cleanup.enter_context(temporary))
        data_dir.mkdir(parents=True, exist_ok=True)
        plan, sockets = reserve(requested, data_dir)
        session = DevSession(plan, data_dir, level, flags, stop)
        if standby:
            session.add_standby(flags)
        return await session.run(sockets)
