"""`vardctl kubernetes`."""

import click

from vard_http._vardctl.api import v3_only
from vard_http._vardctl.commands.kubernetes.changes import changes
from vard_http._vardctl.commands.kubernetes.export import export
from vard_http._vardctl.commands.kubernetes.undelete import undelete
from vard_http._vardctl.goflags import GoGroup


@click.group(cls=GoGroup, commands=[changes, undelete, export])
@v3_only
def kubernetes() -> None:
    """Show what changed in Kubernetes, and bring back what was deleted."""
