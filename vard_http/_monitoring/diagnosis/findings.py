"""Builds the findings of `vardctl check` from the texts in findings.toml, and encodes them."""

import tomllib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from string import Formatter
from typing import Any

from vard_http._monitoring.diagnosis.runbooks import runbook
from vard_http._util.escapes import one_line
from vard_http._util.shell import shell_word


class Level(IntEnum):
    """Ranks the severity of a finding. The worst level is the exit status of `vardctl check`."""

    OK = 0
    WARN = 1
    FAIL = 2


@dataclass(frozen=True, slots=True)
class Finding:
    """Holds one result of a check.

    `member` is a member's name, or empty for the whole cluster. `advice` is empty at level OK.
    """

    level: Level
    check: str
    text: str
    advice: str = ""
    member: str = ""


_TEMPLATES = tomllib.loads(Path(__file__).with_name("findings.toml").read_text("utf-8"))


class _Formatter(Formatter):
    """Keeps each value on one line, and quotes it for a shell if its field ends with `:shell`."""

    def format_field(self, value: object, format_spec: str) -> str:
        if format_spec == "shell":
            return shell_word(str(value))
        return one_line(format(value, format_spec))


def make_finding(
    check: str, outcome: str, member: str = "", /, level: Level | None = None, **values: object
) -> Finding:
    """Fills in the template `check.outcome` of findings.toml. `level` overrides its level."""
    template = _TEMPLATES[check][outcome]
    if level is None:
        level = Level[template["level"].upper()]
    text = _Formatter().format(template["text"], **values)
    advice = _Formatter().format(template.get("advice", ""), **values)
    return Finding(level, check, text, advice, member)


def worst_level(findings: Iterable[Finding]) -> Level:
    """Returns the highest level among the findings, or OK if there are none."""
    return max((finding.level for finding in findings), default=Level.OK)


def findings_to_json(findings: Sequence[Finding]) -> dict[str, Any]:
    """Returns the document that `vardctl check -o json` prints and the web UI receives."""
    return {
        "level": worst_level(findings).name.lower(),
        "findings": [
            {
                "level": finding.level.name.lower(),
                "check": finding.check,
                "member": finding.member,
                "finding": finding.text,
                "advice": finding.advice,
                "runbook": runbook(finding.check),
            }
            for finding in findings
        ],
    }
