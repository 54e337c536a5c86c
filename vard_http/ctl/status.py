"""`vardctl status` and `check`: who the members are, how far each has come, and what is wrong."""

import asyncio
import json
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, TypeVar

import click
from rich.live import Live
from rich.text import Text

from vard_http.client import AsyncClient
from vard_http.ctl.console import ExitCode, command_error, console, echo, interruptible
from vard_http.ctl.goflags import GoCommand
from vard_http.ctl.options import native_command, options
from vard_http.ctl.session import Session, pass_session
from vard_http.health import metrics
from vard_http.health.poll import Observer, Prober, observe_cluster
from vard_http.health.rules import Finding, Level, findings_to_json, run_checks, worst_level
from vard_http.health.snapshot import ClusterSnapshot, PollFailure, Sample

T = TypeVar("T")

UNREACHABLE = "unreachable"
_TITLES = ("MEMBER", "ID", "ROLE", "TERM", "INDEX", "VERSION", "DB", "URL")
_STYLES = {"leader": "bold green", UNREACHABLE: "bold red", "candidate": "yellow"}
_LEVELS = {Level.OK: "green", Level.WARN: "bold yellow", Level.FAIL: "bold red"}


@native_command
def status(session: Session, watch: bool, interval: float) -> int:
    """Show the members: who leads, their terms, indexes, versions and sizes.

    The status is 0 if all of them answer and one leads, 2 if none answers, else 5; with --watch it
    is 0.
    """
    if watch:
        with interruptible():
            _ask(session, lambda questions: _watch(session, questions, interval))
    snapshot = _ask(session, lambda questions: Observer(questions, session.endpoints).poll())
    if snapshot.unreachable_message:
        raise command_error(ExitCode.BAD_CONNECTION, snapshot.unreachable_message)
    _print(session, snapshot)
    roles = [row["role"] for row in member_rows(snapshot)]
    return ExitCode.SUCCESS if is_healthy(roles) else ExitCode.UNHEALTHY


@click.command(cls=GoCommand, params=options("check"))
@pass_session
def check(session: Session, output: str | None) -> int:
    """Look for what is wrong with the cluster, and say what to do about it.

    It asks all members for their health, figures, lists and clocks, which takes some two
    seconds, and changes nothing. The exit status is 0 if all is well, 1 if there are warnings, and
    2 if anything fails.
    """
    with console(stderr=True).status("asking all members ..."):
        findings = run_checks(
            _ask(session, lambda questions: observe_cluster(questions, session.endpoints))
        )
    if (output or session.options.output) == "json":
        echo(json.dumps(findings_to_json(findings), indent=2))
    else:
        for line in format_findings(findings):
            console().print(line)
    return int(worst_level(findings))


def _ask(session: Session, ask: Callable[[Prober], Coroutine[Any, Any, T]]) -> T:
    async def run() -> T:
        async with session.new_client(AsyncClient) as client:
            patience = session.options.timeout or session.options.total_timeout
            return await ask(Prober(client, patience))

    return asyncio.run(run())


async def _watch(session: Session, questions: Prober, interval: float) -> None:
    """On a terminal the table stays in its place; elsewhere one follows the other."""
    observer = Observer(questions, session.endpoints)
    if session.options.output == "json" or not console().is_terminal:
        while True:
            _print(session, await observer.poll())
            await asyncio.sleep(interval)
    with Live(console=console(), auto_refresh=False) as display:
        while True:
            display.update(format_table(await observer.poll()), refresh=True)
            await asyncio.sleep(interval)


def _print(session: Session, snapshot: ClusterSnapshot) -> None:
    if session.options.output == "json":
        echo(json.dumps({"members": list(member_rows(snapshot))}))
    else:
        console().print(format_table(snapshot))


def member_rows(snapshot: ClusterSnapshot) -> Iterator[dict[str, Any]]:
    """What is known of each member, in the order of their names.

    `index` is the last that it applied of Raft's log; `database` in bytes; `reason` is why it did
    not answer.
    """
    for member in snapshot.members:
        answer = snapshot.results[member.id]
        sample = answer if isinstance(answer, Sample) else None
        yield {
            "name": member.name,
            "id": member.id,
            "role": sample.metrics.role if sample else UNREACHABLE,
            "url": sample.address if sample else ",".join(member.client_urls),
            "term": sample and sample.metrics.term,
            "index": sample and sample.metrics.applied,
            "version": sample.metrics.version if sample else "",
            "database": sample and sample.metrics.database,
            "reason": f"({answer.reason})" if isinstance(answer, PollFailure) else "",
        }


def is_healthy(roles: Sequence[str]) -> bool:
    """Whether all members answer, and one leads."""
    return UNREACHABLE not in roles and "leader" in roles


def format_table(snapshot: ClusterSnapshot) -> Text:
    """The titles, then a line for each member, or why there are none."""
    if snapshot.unreachable_message:
        return Text(snapshot.unreachable_message, style=_STYLES[UNREACHABLE])
    cells = [
        (
            *(row["name"] or metrics.UNKNOWN, row["id"], row["role"]),
            *(str(row[name] or metrics.UNKNOWN) for name in ("term", "index", "version")),
            *(metrics.format_size(row["database"]), f"{row['url']}  {row['reason']}".strip()),
        )
        for row in member_rows(snapshot)
    ]
    widths = [max(map(len, column)) for column in zip(_TITLES, *cells, strict=True)]
    shown = []
    for row in (_TITLES, *cells):
        text = "  ".join(map(str.ljust, row, widths)).rstrip()
        line = Text(text, style="dim" if row is _TITLES else "")
        role = widths[0] + widths[1] + 4
        line.stylize(_STYLES.get(row[2], ""), role, role + len(row[2]))
        shown.append(line)
    return Text("\n").join(shown)


def format_findings(findings: Sequence[Finding]) -> Iterator[Text]:
    """A line a finding, what to do below it, and a count at the end."""
    width = max((len(one.check) for one in findings), default=0)
    for one in findings:
        level = one.level.name if one.level else "ok"
        who = f"{one.member}: " if one.member else ""
        margin = f"{level:<4}  {one.check:<{width}}  "
        yield Text.assemble((margin, _LEVELS[one.level]), who, one.text)
        if one.advice:
            yield Text(" " * len(margin) + one.advice, style="dim")
    counts = Counter(one.level for one in findings)
    summary = f"{counts[Level.FAIL]} failed, {counts[Level.WARN]} warned, {counts[Level.OK]} ok"
    yield Text(summary, style=_LEVELS[worst_level(findings)])
