"""Writes the page of the Locust benchmark, its charts, and the same tables as Markdown."""

import re
from collections.abc import Iterator
from html import escape
from pathlib import Path
from urllib.parse import quote

from loadtest.locust_bench import chart, summary
from loadtest.locust_bench.plan import Plan, disk_label
from loadtest.page import aligned_table
from loadtest.results import Results

PAGE_FILE = "index.html"
MARKDOWN_FILE = "summary.md"
RESULTS_FILE = "locust.json"

_TITLE = "vard_http and etcd under Locust"
_LEGEND = (
    "Locust shares the cores with the servers, so also compare their processor time.",
    "CPU µs/request is that of all members, divided by the successful requests.",
    "It is higher with pauses, because fewer requests share each sync, wake-up and heartbeat.",
    "The watch p99 is the age of a change when it arrives.",
)
_HEAD = f"""<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{_TITLE}</title>
<style>
:root {{ color-scheme: light dark }}
body {{ font: 15px/1.5 system-ui, sans-serif; max-width: 60rem; margin: auto; padding: 1rem }}
img {{ width: 100%; border: 1px solid #8886; border-radius: 8px; box-sizing: border-box }}
h2 {{ margin: 2rem 0 0 }}
.table {{ overflow-x: auto; margin-bottom: 1.5rem }}
table {{ border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums }}
th, td {{ border-bottom: 1px solid #8886; padding: 0.25rem 0.5rem; text-align: right }}
th:first-child {{ padding-left: 0; text-align: left; white-space: nowrap }}
th[scope=row] {{ font-weight: 400 }}
td {{ white-space: nowrap }}
td small {{ display: block; font-size: 12px }}
td a {{ padding: 0.15rem }}
.problems li {{ white-space: pre-wrap; overflow-wrap: anywhere }}
</style>"""


def write(plan: Plan, results: Results, directory: Path) -> Path:
    """Writes the files beside Locust's reports, and returns the path of the page."""
    for sync_ms in summary.measured_disks(plan, results):
        (directory / _chart_file(sync_ms)).write_text(chart.draw(plan, results, sync_ms), "utf-8")
    (directory / MARKDOWN_FILE).write_text(markdown(plan, results) + "\n", "utf-8")
    page = directory / PAGE_FILE
    page.write_text("\n".join(_page(plan, results)) + "\n", "utf-8")
    return page


def markdown(plan: Plan, results: Results) -> str:
    """Returns the tables and their explanations, which also suit a terminal."""
    blocks = [f"# {_TITLE}", "\n".join([summary.describe(plan, results), *_LEGEND])]
    for sync_ms in summary.measured_disks(plan, results):
        for section in summary.sections(plan, results, sync_ms):
            blocks += [f"## {section.title}", section.explanation]
            for table in section.tables:
                header = [table.title, *table.header]
                rows = [[line.server, *line.cells] for line in table.lines]
                blocks.append(aligned_table(header, rows))
    if problems := list(summary.problems(plan, results)):
        blocks += ["## Problems", "\n".join(f"- {_printable(each)}" for each in problems)]
    return "\n\n".join(blocks)


def _printable(message: str) -> str:
    """Returns one line without control characters, because a message may quote a server."""
    return "".join(character if character.isprintable() else " " for character in message)


def _chart_file(sync_ms: float) -> str:
    return f"locust-{disk_label(sync_ms)}.svg"


def _page(plan: Plan, results: Results) -> Iterator[str]:
    yield _HEAD
    yield f"<main>\n<h1>{_TITLE}</h1>"
    yield f"<p>{escape(' '.join([summary.describe(plan, results), *_LEGEND]))}</p>"
    if problems := list(summary.problems(plan, results)):
        yield '<h2>Problems</h2>\n<ul class="problems">'
        yield from (f"<li>{escape(problem)}</li>" for problem in problems)
        yield "</ul>"
    for sync_ms in summary.measured_disks(plan, results):
        description = f"{chart.heading(sync_ms)}. The tables below have the same figures."
        yield f'<p><img src="{quote(_chart_file(sync_ms))}" alt="{escape(description)}"></p>'
        for section in summary.sections(plan, results, sync_ms):
            yield f"<h2>{escape(section.title)}</h2>\n<p>{escape(section.explanation)}</p>"
            for table in section.tables:
                yield from _table(table)
    yield "<h2>This run</h2>\n<ul>"
    for run in results.runs:
        facts = {"Started": run.started, "Version": run.version, "Options": run.flags}
        for name, value in (facts | run.machine).items():
            yield f"<li>{escape(name)}: {escape(value)}</li>"
    yield f'<li>The figures of every round: <a href="{RESULTS_FILE}">{RESULTS_FILE}</a></li>'
    yield "</ul>\n</main>"


def _table(table: summary.Table) -> Iterator[str]:
    has_reports = any(line.steps for line in table.lines)
    titles = [table.title, *table.header, *(["Locust's reports"] if has_reports else [])]
    yield '<div class="table"><table>'
    yield "<tr>" + "".join(f'<th scope="col">{escape(title)}</th>' for title in titles) + "</tr>"
    for line in table.lines:
        links = " ".join(
            f'<a href="{quote(step.report_name)}" title="{escape(step.title)}">'
            f"{step.round if len(line.steps) > 1 else 'open'}</a>"
            for step in line.steps
        )
        cells = "".join(map(_cell, line.cells)) + (f"<td>{links}</td>" if has_reports else "")
        yield f'<tr><th scope="row">{escape(line.server)}</th>{cells}</tr>'
    yield "</table></div>"


def _cell(text: str) -> str:
    """Converts Markdown's bold, and puts the range, which is in parentheses, below the median."""
    html = re.sub(r"\*\*(.+?)\*\*", r"<strong>\1</strong>", escape(text))
    value, _, spread = html.replace(")", "").partition(" (")
    return f"<td>{value} <small>{spread}</small></td>" if spread else f"<td>{value}</td>"
