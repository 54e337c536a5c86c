"""`vardctl kubernetes export`."""

from collections.abc import Sequence

import click

from vard_http._kubernetes.display import to_yaml
from vard_http._kubernetes.export import manifest, top_level
from vard_http._kubernetes.objects import CLAIMS, NAMESPACES, SECRETS, Object
from vard_http._util.escapes import one_line
from vard_http._vardctl.apis.backups import Backup
from vard_http._vardctl.commands.data.diff import parse_when, report_unknown
from vard_http._vardctl.commands.kubernetes.options import (
    find_object,
    kind_and_name,
    means_namespace,
    namespace_option,
    pass_backup,
    pass_history,
    printable,
)
from vard_http._vardctl.commands.kubernetes.past import History, state_in
from vard_http._vardctl.commands.kubernetes.scan import Selection
from vard_http._vardctl.options import show_secrets_option
from vard_http._vardctl.output.console import ExitCode, command_error, echo, echo_error
from vard_http._vardctl.session import Session
from vard_http.client.requests import raw


@click.command()
@click.argument("words", metavar="[KIND NAME]", nargs=-1)
@namespace_option
@click.option("--at", metavar="WHEN", required=True, help="A revision, a time or an age.")
@show_secrets_option
@pass_backup
@pass_history
def export(
    session: Session,
    history: History,
    words: Sequence[str],
    namespace: str,
    at: str,
    show_secrets: bool,
    backup: Backup | None,
) -> None:
    """Print a namespace or one object as it was, for `kubectl apply`.

    The manifests lack what the cluster assigns, and the objects that controllers create. Secrets
    need --show-secrets.
    """
    if not (words or namespace):
        raise command_error(ExitCode.BAD_ARGUMENTS, "give --namespace, or a kind and a name")
    kind, name = kind_and_name(words) if words else ("", "")
    if means_namespace(kind):  # As in `undelete`, that includes its content.
        namespace, name = name, ""
    selection = Selection(namespace, name)
    if backup:
        state = state_in(backup, history.prefix, selection, parse_when(at))
    else:
        state = history.state(selection, parse_when(at))
    if name:
        found = find_object(state.objects.values(), kind, name, namespace)
        objects = [found] if found else []
    else:
        itself = state.objects.get(f"{NAMESPACES}/{namespace}")
        if itself and itself.is_terminating:
            raise command_error(
                ExitCode.SERVER_ERROR,
                f"{printable(itself)} was already being deleted at revision {state.revision}: give"
                " an earlier --at. `vardctl kubernetes changes` shows when that began",
            )
        objects = list(top_level(state.objects))
    unknown = () if name and objects else state.unknown
    report_unknown(history.prefix + raw(prefix) for prefix in unknown)
    if not objects:
        wanted = one_line(f"{kind} {name}" if name else f"namespace {namespace}")
        raise command_error(
            ExitCode.SERVER_ERROR, f"found no {wanted} at revision {state.revision}"
        )

    for each in objects:
        if reason := _reason_to_omit(each, show_secrets=show_secrets, is_named=bool(name)):
            message = f"{printable(each)}: left out, because {reason}"
            if name:
                raise command_error(ExitCode.SERVER_ERROR, message)
            echo_error(message)
        else:
            _print_manifest(each)
    missing = [*unknown, *(each.key for each in objects if not each.document)]
    if any(show_secrets or not key.startswith(f"{SECRETS}/") for key in missing):
        raise command_error(ExitCode.SERVER_ERROR, "the export is incomplete")


def _reason_to_omit(each: Object, *, show_secrets: bool, is_named: bool) -> str | None:
    if not each.document:
        return "it is encrypted or unreadable; only `undelete` can bring it back"
    if each.resource == SECRETS and not show_secrets:
        return "--show-secrets is not given"  # Applying a masked Secret would destroy the real one.
    if each.is_finished_job and not is_named:
        return "it had finished, and would run again"
    return None


def _print_manifest(each: Object) -> None:
    echo(f"---\n{to_yaml(manifest(each))}", end="")
    if each.resource == CLAIMS and (volume := each.get("spec", "volumeName")):
        echo_error(
            f"{printable(each)}: a new PVC binds only after you remove the claimRef of the volume"
            f" {printable(volume)}, or for an empty volume its own volumeName"
        )
