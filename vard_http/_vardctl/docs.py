"""`vardctl docs`, which prints the installed manual."""

import click

from vard_http._util import manual
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.output.console import CommandError, echo

_NOT_FOUND_EXIT_CODE = 1


@click.command(cls=GoCommand)
@click.argument("page", required=False)
def docs(page: str | None) -> None:
    """Print a page or a section of the manual, or list the pages.

    PAGE is written as messages cite it, as in docs/guides/backups.md#restore. You may omit
    the folders and .md.
    """
    if page is None:
        for name in manual.pages():
            echo(f"docs/{name}")
        return
    try:
        echo(manual.read(page), end="")
    except manual.NotInManual as error:
        raise CommandError(
            _NOT_FOUND_EXIT_CODE, f"{error}; `vardctl docs` lists the pages"
        ) from None
