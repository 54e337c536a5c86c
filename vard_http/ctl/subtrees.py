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
from vard_http.backup.plan import Mode, Plan, Step, Tried, carry_out, make_plan
from vard_http.backup.tree import Tree, TreeEntry, counted, path_of, readable, text_of
from vard_http.client import ApiError, Client, InvalidAnswer, KeyNotFound, Response
from vard_http.client.requests import Call, Request
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import Exit, Failed, complain, console, failed, say, spinner
from vard_http.ctl.document import Document, DocumentError, Form, read_document, write_document
from vard_http.ctl.options import own_command
from vard_http.ctl.session import Session
from vard_http.files import replacing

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

    `why_not_exact` is empty if the tree is all there is, byte by byte. Otherwise it is why the
    server could only list: hidden nodes that were not asked for are missing, and bytes that are not
    UTF-8 came as U+FFFD.
    """

    tree: Tree
    index: int
    why_not_exact: str = ""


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


@own_command
@click.argument("key", default="/", shell_complete=complete_key)
def dump(
    session: Session,
    key: str,
    form: Form | None,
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
            reason = f"--hidden {readable(path)} is not below {readable(top)}"
            raise failed(Exit.BAD_ARGUMENTS, reason)
    with spinner(f"reading {readable(top)}"):
        reading = read_subtree(session.client, top, source=source, hidden=named)
        taken = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        exact = not reading.why_not_exact
        text = write_document(Document(top, reading.tree, reading.index, taken, exact), form)
    if output is None:
        say(text_of(text), end="")
    else:
        try:
            with replacing(output) as file:
                file.write(text)
        except OSError as error:
            raise failed(Exit.BAD_ARGUMENTS, f"{output}: {error.strerror}") from error
        complain(f"{output}: {counted(len(reading.tree), 'node', 'nodes')} of {readable(top)}")
    if not exact:
        complain(
            f"Not exact, as {reading.why_not_exact}: hidden nodes, whose names begin with _, are"
            " missing but for those named with --hidden"
        )
        if paths := trees.doubtful(reading.tree):
            complain(
                f"{counted(len(paths), 'node holds', 'nodes hold')} U+FFFD, which servers show for"
                f" bytes that are not UTF-8: {trees.some(paths)}"
            )


@own_command
@click.argument("file", type=click.File("rb"), default="-")
def load(
    session: Session, file: BinaryIO, to: str | None, mode: Mode, form: Form | None, dry_run: bool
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
        raise failed(Exit.BAD_ARGUMENTS, f"{file.name}: {error}") from error
    top = document.key if to is None else path_of(to)
    wanted = _moved(document, top)
    with spinner(f"reading {readable(top)}"):
        try:
            there = read_subtree(session.client, top, hidden=trees.hidden_tops(wanted))
        except KeyNotFound:
            there = Subtree({}, 0)
    found = there.tree if document.exact else _without_unknown(there.tree, wanted)
    plan = make_plan(wanted, found, mode)
    _say_plan(plan, dry_run=dry_run)
    if mode == "replace" and (there.why_not_exact or not document.exact):
        reason = there.why_not_exact or "the file was made of a listing, which does not have them"
        complain(f"Hidden nodes that the file does not name stay: {reason}")
    if plan.conflicts:
        advice = {
            "create": "; --mode overwrite changes values and TTLs",
            "overwrite": "; --mode replace removes what is in the way",
        }.get(mode, "")
        number = counted(len(plan.conflicts), "node is", "nodes are")
        raise failed(Exit.SERVER_ERROR, f"{number} in the way, nothing written{advice}")
    if not dry_run and any(plan.phases):
        _write(session.client, plan)


def _moved(document: Document, top: bytes) -> Tree:
    """The nodes with the paths they are to have."""
    here = document.tree.get(document.key)
    if top == b"/" and here is not None:
        if not here.is_directory:
            raise failed(Exit.BAD_ARGUMENTS, "the file holds one key: --to must name a key")
        if here.ttl is not None:
            complain(f"The TTL of {readable(document.key)} is left out: the root cannot have one")
    return trees.moved(document.tree, document.key, top)


def _without_unknown(found: Tree, wanted: Tree) -> Tree:
    """Without the hidden nodes that a file cannot know, and the directories they keep alive."""
    unknown = {
        path for path in found if path not in wanted and trees.hidden_tops({path: found[path]})
    }
    unknown.update(above for path in list(unknown) for above in trees.parents(path))
    return {p: entry for p, entry in found.items() if p in wanted or p not in unknown}


def _say_plan(plan: Plan, *, dry_run: bool) -> None:
    """What will be done; on standard output if saying it is all that is wanted."""
    if dry_run:
        for step in plan.steps:
            say(_named(step))
    for conflict in plan.conflicts:
        complain(f"in the way: {readable(conflict.path)} {conflict.reason}")
    counts = Counter(step.action for step in plan.steps)
    parts = [f"{counts[action]} to {action}" for action in ("create", "change", "remove")]
    parts.append(f"{len(plan.unchanged)} there already")
    if plan.extra:
        parts.append(f"{plan.extra} only in the cluster")
    complain(", ".join(parts))


def _write(client: Client, plan: Plan) -> None:
    """Carry the plan out, and tell what failed. Raises Failed if anything did."""
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    total = sum(map(len, plan.phases))
    tried: list[Tried] = []
    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    screen = console(stderr=True)
    try:
        with Progress(*columns, console=screen, disable=not screen.is_terminal) as progress:
            task = progress.add_task("", total=total)
            for each in carry_out(client, plan.phases):
                tried.append(each)
                progress.advance(task)
    except KeyboardInterrupt:
        complain("Interrupted; what was being written may be there. Load it again to go on")
        raise
    finally:
        failures = [each for each in tried if each.error is not None]
        for each in failures:
            complain(f"{_named(each.step)}: {readable(str(each.error).encode())}")
        counts = {"failed": len(failures), "not tried": total - len(tried)}
        parts = [f"{count} {what}" for what, count in counts.items() if count]
        complain(", ".join([f"{len(tried) - len(failures)} done", *parts]))
    if parts:
        raise Failed(Exit.SERVER_ERROR)


def _named(step: Step) -> str:
    return f"{step.action} {readable(step.path)}"
