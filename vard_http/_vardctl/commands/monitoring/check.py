"""`vardctl check`, which prints the findings of `vard_http._monitoring.diagnosis`."""

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import click
from rich.text import Text

from vard_http._dial.validity import first_to_expire
from vard_http._monitoring.diagnosis.findings import (
    Finding,
    Level,
    findings_to_json,
    worst_level,
)
from vard_http._monitoring.diagnosis.metrics import CertificateStatus
from vard_http._monitoring.diagnosis.poll import observe_cluster
from vard_http._monitoring.diagnosis.rules import expiry_problems, run_checks
from vard_http._monitoring.diagnosis.runbooks import runbook
from vard_http._util.escapes import one_line
from vard_http._vardctl.apis.probe import run_with_prober
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.options import output_option
from vard_http._vardctl.output.console import console, echo_json, spinner
from vard_http._vardctl.session import Options, Session, pass_session

_LEVEL_STYLES: Final = {Level.OK: "green", Level.WARN: "bold yellow", Level.FAIL: "bold red"}


@click.command(cls=GoCommand)
@output_option
@pass_session
def check(session: Session, output: str | None) -> int:
    """Diagnose the cluster and suggest a fix for each problem.

    It queries the health, metrics, member list and clock of every member, which takes about two
    seconds and changes nothing. The exit status is 0 if all checks pass, 1 if there are warnings,
    and 2 if a check fails.
    """
    _ = session.credentials  # The spinner would overwrite a password prompt.
    with spinner("querying all members ..."):
        observation = run_with_prober(
            session, lambda prober: observe_cluster(prober, session.endpoints)
        )
    findings = run_checks(observation)
    findings += expiry_problems(_own_certificates(session.options), "this client")
    if session.wants_json(output):
        echo_json(findings_to_json(findings), indent=2)
    else:
        for line in format_findings(findings):
            console().print(line)
    return int(worst_level(findings))


def _own_certificates(options: Options) -> Iterator[CertificateStatus]:
    for path, is_bundle in ((options.cert_file, False), (options.ca_file, True)):
        content = Path(path).read_bytes() if Path(path).is_file() else b""
        if validity := first_to_expire(content, is_bundle=is_bundle):
            yield CertificateStatus(path, validity.subject, validity.remaining_seconds())


def format_findings(findings: Sequence[Finding]) -> Iterator[Text]:
    """Yields a line for each finding with its advice below it, and then a summary."""
    check_width = max((len(finding.check) for finding in findings), default=0)
    for finding in findings:
        level = "ok" if finding.level is Level.OK else finding.level.name
        member = f"{one_line(finding.member)}: " if finding.member else ""
        margin = f"{level:<4}  {finding.check:<{check_width}}  "
        yield Text.assemble((margin, _LEVEL_STYLES[finding.level]), member, finding.text)
        if finding.advice:
            yield Text(" " * len(margin) + finding.advice, style="dim")
            yield Text(" " * len(margin) + f"See {runbook(finding.check)}", style="dim")
    if any(finding.advice for finding in findings):
        yield Text("`vardctl docs PAGE#SECTION` prints a section of the manual.", style="dim")
    counts = Counter(finding.level for finding in findings)
    summary = f"{counts[Level.FAIL]} failed, {counts[Level.WARN]} warned, {counts[Level.OK]} ok"
    yield Text(summary, style=_LEVEL_STYLES[worst_level(findings)])
