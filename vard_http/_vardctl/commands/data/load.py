"""`vardctl load`, which writes the nodes of a dump to a cluster.

It compares the dump with the cluster, shows the resulting plan and executes it.
"""

from collections import Counter
from collections.abc import Iterator
from typing import BinaryIO, Final

import click

from vard_http._command_line.json_output import write_json
from vard_http._migration.execution import StepResult
from vard_http._migration.plan import Mode, Plan, Step
from vard_http._util.formatting import pluralize, printable_path
from vard_http._vardctl.api import api_flags
from vard_http._vardctl.apis.dump_format import (
    V3_API,
    DocumentError,
    FileFormat,
    may_be_cut,
    parse_file,
)
from vard_http._vardctl.apis.transfer import Load
from vard_http._vardctl.apis.v2.transfer import V2Transfer
from vard_http._vardctl.apis.v3.transfer import V3Transfer
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    spinner,
)
from vard_http._vardctl.output.formatting import encode_field
from vard_http._vardctl.output.progress import progress_bar
from vard_http._vardctl.session import Session, pass_session

_CONFLICT_ADVICE: Final = {
    "create": "; --mode overwrite changes values and TTLs",
    "overwrite": "; --mode replace removes conflicting nodes",
}


@click.command()
@click.argument("file", type=click.File("rb"), default="-")
@click.option(
    "--to",
    metavar="KEY",
    shell_complete=complete_key,
    help="Load the nodes under this key. [default: the key that was dumped]",
)
@click.option(
    "--mode",
    type=click.Choice(["create", "overwrite", "replace"]),
    default="create",
    show_default=True,
    help="create: change no existing node, and write nothing if one differs. overwrite: also change"
    " values and TTLs. replace: also remove nodes that are not in the file.",
)
@click.option(
    "--format",
    "-f",
    "file_format",
    type=click.Choice(["json", "yaml"]),
    help="[default: detected from the first character of the file]",
)
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@click.option(
    "--assume-complete",
    is_flag=True,
    help="Let --mode replace use a YAML dump of 0.12 or earlier, which may be cut short.",
)
@api_flags
@pass_session
def load(
    session: Session,
    file: BinaryIO,
    to: str | None,
    mode: Mode,
    file_format: FileFormat | None,
    dry_run: bool,
    assume_complete: bool,
) -> None:
    """Load a FILE written by `vardctl dump` into the cluster.

    Nodes that already match are skipped, so an interrupted load can be repeated. Each node is
    written only if no other client has changed it since the comparison. TTLs restart from the
    values in the file. The exit status is 0 only if the cluster ends up with everything in FILE.

    A v3 dump is loaded into v3. With --v3, a v2 dump is too, and its TTLs become leases.
    """
    try:
        text = file.read()
        dumped = parse_file(text, file_format)
        if mode == "replace" and may_be_cut(text, dumped) and not assume_complete:
            raise DocumentError(
                "a YAML dump of 0.12 or earlier does not show whether it was cut short, and"
                " --mode replace would delete the keys that it lacks; check that it ends with the"
                " last key, and give --assume-complete"
            )
        # A v3 dump selects v3 by itself, unless the user has chosen an API.
        uses_v3 = (not session.options.api and dumped.api == V3_API) or session.select(False, True)
        transfer = V3Transfer(session) if uses_v3 else V2Transfer(session)
        _ = session.credentials  # The spinner would overwrite a password prompt.
        with spinner("comparing the file with the cluster"):
            planned = transfer.plan_load(dumped, to, mode)
    except DocumentError as error:
        name = getattr(file, "name", "<stdin>")
        raise command_error(ExitCode.BAD_ARGUMENTS, f"{name}: {error}") from error
    plan = planned.plan
    _print_plan(plan, dry_run=dry_run)
    if session.options.json:
        write_json({"plan": list(_plan_records(plan))})
    for warning in planned.warnings:
        echo_error(warning)
    if plan.conflicts:
        conflicts = pluralize(len(plan.conflicts), "conflict", "conflicts")
        advice = _CONFLICT_ADVICE.get(mode, "")
        raise command_error(ExitCode.SERVER_ERROR, f"{conflicts}, nothing written{advice}")
    if not dry_run and any(plan.phases):
        _execute_plan(planned)


def _print_plan(plan: Plan, *, dry_run: bool) -> None:
    """Prints the conflicts and a summary. A dry run also lists each step on standard output."""
    if dry_run:
        for step in plan.steps:
            echo(_format_step(step))
    for conflict in plan.conflicts:
        echo_error(f"conflict: {printable_path(conflict.path)} {conflict.reason}")
    counts = Counter(step.action for step in plan.steps)
    summary = [f"{counts[action]} to {action}" for action in ("create", "change", "remove")]
    summary.append(f"{len(plan.unchanged)} unchanged")
    if plan.extra:
        summary.append(f"{plan.extra} only in the cluster")
    echo_error(", ".join(summary))


def _plan_records(plan: Plan) -> Iterator[dict[str, str]]:
    for step in plan.steps:
        yield {"action": step.action, **encode_field("key", step.path)}
    for conflict in plan.conflicts:
        yield {
            "action": "conflict",
            **encode_field("key", conflict.path),
            "reason": conflict.reason,
        }


def _execute_plan(planned: Load) -> None:
    """Executes the plan with a progress bar. Raises CommandError unless every step succeeds."""
    total = sum(map(len, planned.plan.phases))
    results: list[StepResult] = []
    try:
        with progress_bar(total) as advance:
            for result in planned.execute():
                results.append(result)
                advance()
    except KeyboardInterrupt:
        echo_error("Interrupted; writes in flight may have been applied. Load again to continue")
        raise
    finally:
        succeeded = _print_results(results, total)
    if succeeded < total:
        raise CommandError(ExitCode.SERVER_ERROR)


def _print_results(results: list[StepResult], total: int) -> int:
    """Prints each failure and a summary, and returns the number of steps that succeeded."""
    failures = [result for result in results if result.error is not None]
    for failure in failures:
        echo_error(f"{_format_step(failure.step)}: {printable_path(str(failure.error).encode())}")
    succeeded = len(results) - len(failures)
    summary = f"{succeeded} done"
    if failures:
        summary += f", {len(failures)} failed"
    if len(results) < total:
        summary += f", {total - len(results)} not tried"
    echo_error(summary)
    return succeeded


def _format_step(step: Step) -> str:
    return f"{step.action} {printable_path(step.path)}"
