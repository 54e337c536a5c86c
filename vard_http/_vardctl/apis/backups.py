"""The options by which a command reads old values from a backup."""

import functools
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from vard_http._backup.errors import TransferError
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.output.console import ExitCode, command_error, echo_error

if TYPE_CHECKING:
    from vard_http._backup.recovery.opened import OpenedBackup

type CommandFunction = Callable[..., None]


class Backup(NamedTuple):
    """Names a backup file or location. `flag` is the option that the user gave it with."""

    flag: str
    address: str
    identities: Sequence[Path]
    cluster: str

    @contextmanager
    def state_at(self, moment: Moment | None) -> Iterator[OpenedBackup]:
        """Yields the state at `moment`, or else the newest one. Raises CommandError."""
        from vard_http._backup.recovery.opened import open_backup  # imports most of the server
        from vard_http._backup.recovery.target import Target

        if moment is None or moment.revision is not None:
            target = Target(moment and moment.revision)
        else:
            # A float is off by some nanoseconds, and a backup's times are whole microseconds.
            target = Target(time_ns=round(round(moment.at * NANOSECONDS_PER_SECOND), -3))
        with ExitStack() as stack:
            try:
                opened = stack.enter_context(
                    open_backup(self.address, self.identities, self.cluster, target, echo_error)
                )
            except (TransferError, OSError) as error:
                # The advice is worded for `vard-http restore`. --at stands for both of its flags.
                reason = re.sub(r"--to-(revision|time)\b", "--at", str(error))
                raise command_error(ExitCode.SERVER_ERROR, f"{self.flag}: {reason}") from error
            yield opened


def backup_options(flag: str, description: str) -> Callable[[CommandFunction], CommandFunction]:
    """Declares `flag` with --identity and --cluster, and passes a Backup or None as `backup`."""

    def decorate(function: CommandFunction) -> CommandFunction:
        @click.option(flag, "address", metavar="BACKUP", help=description)
        @click.option(
            "--identity",
            "identities",
            metavar="FILE",
            multiple=True,
            type=click.Path(exists=True, dir_okay=False, path_type=Path),
            help="A private key that decrypts the backup.",
        )
        @click.option("--cluster", metavar="ID", default="", help="Choose among several in BACKUP.")
        @functools.wraps(function)
        def call(
            address: str | None, identities: Sequence[Path], cluster: str, **options: Any
        ) -> None:
            if not address and (address is not None or identities or cluster):
                raise command_error(ExitCode.BAD_ARGUMENTS, f"{flag} is empty or missing")
            backup = Backup(flag, address, identities, cluster) if address else None
            function(backup=backup, **options)

        return call

    return decorate
