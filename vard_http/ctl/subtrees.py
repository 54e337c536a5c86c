"""`vardctl dump` and `load`: a subtree as a file, and the file in a cluster again."""

import time
from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import BinaryIO, Final, Literal

import click
import msgspec

from vard_http.backup import tree as trees
from vard_http.backup.execution import StepResult, execute_phases
from vard_http.backup.plan import Mode, Plan, Step, make_plan
from vard_http.backup.tree import Tree, TreeEntry, path_of, pluralize, printable_path, text_of
from vard_http.client import ApiError, Client, InvalidAnswer, KeyNotFound, Response
from vard_http.client.requests import Call, Request
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import (
    CommandError,
    ExitCode,
    command_error,
    console,
    echo,
    echo_error,
    spinner,
)
from vard_http.ctl.dump_format import (
    Document,
    DocumentError,
    FileFormat,
    read_document,
    write_document,
)
from vard_http.ctl.options import native_command
from vard_http.ctl.session import Session
from vard_http.files import atomic_write

Source = Literal["auto", "backup", "listing"]

_BACKUP_SECONDS: Final = 600.0
"""How long a backup may take to arrive, once it has begun to."""

_SKEW_SECONDS: Final = 2
"""A server's Date is of whole seconds; what differs by less is not a clock that is wrong."""

_NO_BACKUP: Final = {
    401: "only a user with role root may have all of it",
    404: "the server is no vard_http",
}


class Subtree(msgspec.Struct, frozen=True):
    """A subtree as it was at the etcd index `index`.

    `inexact_reason` is empty if the tree is all there is, byte by byte. Otherwise it is why the
    server could only list: hidden nodes that were not asked for are missing, and bytes that are not
    UTF-8 came as U+FFFD.
    """

    tree: Tree
    index: int
    inexact_reason: str = ""


def read_subtree(
    client: Client, key: bytes, *, source: Source = "auto", hidden: Iterable[bytes] = ()
) -> Subtree:
    """What is at `key` and below it, with all that was acknowledged before.

    `auto` is the backup that vard_http makes of itself, and else, with etcd or without the rights
    for that, what the server lists. Then `hidden` are hidden nodes to ask for, below `key`; those
    that are not there are passed over. Nodes that are due to expire are left out.
    Raises KeyNotFound, NotDirectory, ApiError (`backup` only) and what else the client raises.
    """
    if source == "listing":
        return Subtree(*trees.read_listing(client, key, hidden), "only a listing was asked for")
    request = Request("GET", "/vard/backup", repeatable=True, hold=_BACKUP_SECONDS)
    answer = client.call(Call(request, lambda response: response, final=True))
    if answer.status == 200:
        return _read_backup(client, key, answer)
    said = answer.body[:200].decode(errors="replace")
    reason = _NO_BACKUP.get(answer.status, f"the server answers {answer.status}: {said}")
    if source == "backup":
        raise ApiError(answer.status, reason)
    return Subtree(*trees.read_listing(client, key, hidden), reason)


def _read_backup(client: Client, key: bytes, answer: Response) -> Subtree:
    from vard_http.backup import TransferError  # these two import the whole server
    from vard_http.backup.archive import read_nodes

    try:
        head, nodes = read_nodes(answer.body, "the backup", key)
    except TransferError as error:
        raise InvalidAnswer(str(error)) from error
    if not nodes and key != b"/":
        client.get(text_of(key), quorum=True)  # raises the reason
    now = _server_time(answer)
    expired = {path for path, node in nodes if node.expires and node.expires <= now}
    found: Tree = {}
    for path, node in nodes:
        if not expired or expired.isdisjoint((path, *trees.parents(path))):
            ttl = -((now - node.expires) // 1_000_000_000) if node.expires else None
            found[path] = TreeEntry(node.value, ttl, node.modified)
    return Subtree(found, head.etcd_index)


def _server_time(answer: Response) -> int:
    """The server's clock in nanoseconds since 1970: ours, unless both differ visibly."""
    now = time.time()
    try:
        there = parsedate_to_datetime(answer.headers.get("date", "")).timestamp()
    except ValueError:
        there = now
    return int((now if abs(there - now) < _SKEW_SECONDS else there) * 1e9)


@native_command
@click.argument("key", default="/", shell_complete=complete_key)
def dump(
    session: Session,
    key: str,
    form: FileFormat | None,
    output: Path | None,
    source: Source,
    hidden: Sequence[str],
) -> None:
    """Write KEY and all below it as JSON or YAML, for `vardctl load`.

    Directories, TTLs with the seconds that are left, hidden nodes and bytes that are no text are
    in it. Where the server cannot tell all of that, what is missing is said.
    """
    if form is None:
        form = "yaml" if output is not None and output.suffix in (".yaml", ".yml") else "json"
    top, named = path_of(key), [path_of(each) for each in hidden]
    for path in named:
        if not trees.is_within(path, top):
            reason = f"--hidden {printable_path(path)} is not below {printable_path(top)}"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    with spinner(f"reading {printable_path(top)}"):
        reading = read_subtree(session.client, top, source=source, hidden=named)
        taken = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        exact = not reading.inexact_reason
        text = write_document(Document(top, reading.tree, reading.index, taken, exact), form)
    if output is None:
        echo(text_of(text), end="")
    else:
        try:
            with atomic_write(output) as file:
                file.write(text)
        except OSError as error:
            raise command_error(ExitCode.BAD_ARGUMENTS, f"{output}: {error.strerror}") from error
        echo_error(
            f"{output}: {pluralize(len(reading.tree), 'node', 'nodes')} of {printable_path(top)}"
        )
    if not exact:
        echo_error(
            f"Not exact, as {reading.inexact_reason}: hidden nodes, whose names begin with _, are"
            " missing but for those named with --hidden"
        )
        if paths := trees.possibly_mangled_paths(reading.tree):
            echo_error(
                f"{pluralize(len(paths), 'node holds', 'nodes hold')} U+FFFD, which servers"
                f" show for"
                f" bytes that are not UTF-8: {trees.summarize_paths(paths)}"
            )


@native_command
@click.argument("file", type=click.File("rb"), default="-")
def load(
    session: Session,
    file: BinaryIO,
    to: str | None,
    mode: Mode,
    form: FileFormat | None,
    dry_run: bool,
) -> None:
    """Put what `vardctl dump` wrote to FILE into the cluster.

    Nodes are compared first, and what is there already is not written again, so that a load that
    was interrupted can be repeated. Each write is made only if nobody else changed its node since.
    TTLs begin with the seconds that the file tells. The status is 0 only if the cluster then holds
    all that is in FILE.
    """
    try:
        document = read_document(file.read(), form)
    except DocumentError as error:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"{file.name}: {error}") from error
    top = document.key if to is None else path_of(to)
    wanted = _moved(document, top)
    with spinner(f"reading {printable_path(top)}"):
        try:
            there = read_subtree(session.client, top, hidden=trees.hidden_roots(wanted))
        except KeyNotFound:
            there = Subtree({}, 0)
    found = there.tree if document.exact else _without_unknown(there.tree, wanted)
    plan = make_plan(wanted, found, mode)
    _say_plan(plan, dry_run=dry_run)
    if mode == "replace" and (there.inexact_reason or not document.exact):
        reason = there.inexact_reason or "the file was made of a listing, which does not have them"
        echo_error(f"Hidden nodes that the file does not name stay: {reason}")
    if plan.conflicts:
        advice = {
            "create": "; --mode overwrite changes values and TTLs",
            "overwrite": "; --mode replace removes what is in the way",
        }.get(mode, "")
        number = pluralize(len(plan.conflicts), "node is", "nodes are")
        raise command_error(ExitCode.SERVER_ERROR, f"{number} in the way, nothing written{advice}")
    if not dry_run and any(plan.phases):
        _write(session.client, plan)


def _moved(document: Document, top: bytes) -> Tree:
    """The nodes with the paths they are to have."""
    here = document.tree.get(document.key)
    if top == b"/" and here is not None:
        if not here.is_directory:
            raise command_error(
                ExitCode.BAD_ARGUMENTS, "the file holds one key: --to must name a key"
            )
        if here.ttl is not None:
            echo_error(
                f"The TTL of {printable_path(document.key)} is left out: the root cannot have one"
            )
    return trees.move_subtree(document.tree, document.key, top)


def _without_unknown(found: Tree, wanted: Tree) -> Tree:
    """Without the hidden nodes that a file cannot know, and the directories they keep alive."""
    unknown = {
        path for path in found if path not in wanted and trees.hidden_roots({path: found[path]})
    }
    unknown.update(above for path in list(unknown) for above in trees.parents(path))
    return {p: entry for p, entry in found.items() if p in wanted or p not in unknown}


def _say_plan(plan: Plan, *, dry_run: bool) -> None:
    """What will be done; on standard output if saying it is all that is wanted."""
    if dry_run:
        for step in plan.steps:
            echo(_named(step))
    for conflict in plan.conflicts:
        echo_error(f"in the way: {printable_path(conflict.path)} {conflict.reason}")
    counts = Counter(step.action for step in plan.steps)
    parts = [f"{counts[action]} to {action}" for action in ("create", "change", "remove")]
    parts.append(f"{len(plan.unchanged)} there already")
    if plan.extra:
        parts.append(f"{plan.extra} only in the cluster")
    echo_error(", ".join(parts))


def _write(client: Client, plan: Plan) -> None:
    """Carry the plan out, and tell what failed. Raises Failed if anything did."""
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    total = sum(map(len, plan.phases))
    tried: list[StepResult] = []
    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    screen = console(stderr=True)
    try:
        with Progress(*columns, console=screen, disable=not screen.is_terminal) as progress:
            task = progress.add_task("", total=total)
            for each in execute_phases(client, plan.phases):
                tried.append(each)
                progress.advance(task)
    except KeyboardInterrupt:
        echo_error("Interrupted; what was being written may be there. Load it again to go on")
        raise
    finally:
        failures = [each for each in tried if each.error is not None]
        for each in failures:
            echo_error(f"{_named(each.step)}: {printable_path(str(each.error).encode())}")
        counts = {"failed": len(failures), "not tried": total - len(tried)}
        parts = [f"{count} {what}" for what, count in counts.items() if count]
        echo_error(", ".join([f"{len(tried) - len(failures)} done", *parts]))
    if parts:
        raise CommandError(ExitCode.SERVER_ERROR)


def _named(step: Step) -> str:
    return f"{step.action} {printable_path(step.path)}"
