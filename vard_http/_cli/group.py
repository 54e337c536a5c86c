"""Runs a subcommand of `vard-http`, and turns its errors into a message and an exit status."""

import pkgutil
from collections.abc import Mapping, Sequence
from typing import Final

import click

from vard_http._backup.errors import SeveralStates, TransferError
from vard_http._backup.options import check_arguments
from vard_http._backup.status import print_status
from vard_http._cli.deploy.plan import DeployError
from vard_http._command_line.words import check_options
from vard_http._statemachine import UnknownCommand
from vard_http._statemachine.v2 import CommandError, StoreSnapshotError
from vard_http._storage import StorageError
from vard_http._util.escapes import one_line
from vard_http._util.output import is_closed_output
from vard_http.client import ClientError

_EXIT_SEVERAL_STATES: Final = 4
_EXIT_INTERRUPTED: Final = 130
_EXPECTED_ERRORS: Final = (
    ClientError,
    CommandError,
    DeployError,
    OSError,
    StorageError,
    StoreSnapshotError,
    TransferError,
    UnicodeError,
    UnknownCommand,
)
"""These errors are reported in one line, without a traceback."""


class LazyGroup(click.Group):
    """Imports a command only when it is used. `paths` maps its name to "module:attribute"."""

    def __init__(self, paths: Mapping[str, str]) -> None:
        settings = {"help_option_names": ["-h", "--help"], "max_content_width": 100}
        super().__init__("vard-http", context_settings=settings)
        self._paths = paths

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self._paths)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command:
        command: click.Command = pkgutil.resolve_name(self._paths[cmd_name])
        return command

    def run(self, name: str, arguments: Sequence[str]) -> int:
        """Runs a command and returns its exit status, which the command may return too.

        The status is 0 on success, 1 on failure, 2 for invalid arguments and 130 after Ctrl-C. As
        in vardctl, it is 4 if a time can stand for several states.
        """
        # `main` would turn Ctrl-C into click.Abort and print an extra line.
        context = self.make_context(self.name, [name, *arguments])
        command = self.get_command(context, name)  # Ctrl-C during the import has nothing to say.
        try:
            check_arguments(arguments)
            check_options(command, click.Context(command, context, name), arguments)
            with context:
                return self.invoke(context) or 0
        except click.exceptions.Exit as finished:
            return finished.exit_code
        except click.UsageError as error:
            click.UsageError(one_line(error.format_message()), error.ctx).show()
            return error.exit_code
        except click.ClickException as error:
            error.show()
            return error.exit_code
        except _EXPECTED_ERRORS as error:
            if not is_closed_output(error):
                print_status(one_line(f"{self.name} {name}: {error}"))
            return _EXIT_SEVERAL_STATES if isinstance(error, SeveralStates) else 1
        except KeyboardInterrupt:
            print_status(f"{self.name} {name}: interrupted")
            return _EXIT_INTERRUPTED
