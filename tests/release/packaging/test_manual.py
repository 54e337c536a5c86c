"""Checks the manual's links, and those that lead to it from the product."""

import ast
import re
import tomllib

import pytest
import yaml

from tests.harness.paths import DOCS, ROOT
from vard_http._monitoring.diagnosis.runbooks import runbook
from vard_http._util import manual

pytestmark = pytest.mark.smoke

PAGES = sorted([*ROOT.glob("*.md"), *DOCS.rglob("*.md")])
FOLDERS = {"start", "guides", "reference", "benchmarks", "internals"}
CITATION = re.compile(r"\bdocs/[\w/-]+\.md(?:#[\w-]+)?|(?<=vardctl docs )[a-z][\w/.#-]*\w")
"""Matches a page's path, and the shorter names that `vardctl docs` takes."""


def sections(path):
    """Maps each heading's anchor to the text up to the next heading."""
    found = re.findall(r"(?ms)^#+ ([^\n]*)(.*?)(?=^#+ |\Z)", path.read_text())
    return {re.sub(r"[^\w -]", "", title).lower().replace(" ", "-"): text for title, text in found}


def linked_section(link):
    page, anchor = link.split("#")
    return sections(ROOT / page)[anchor]


def links(page):
    for path, anchor in re.findall(r"\]\((?!https?:)([\w./-]*)#?([\w-]*)\)", page.read_text()):
        yield (page.parent / path).resolve() if path else page, anchor


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_to_files_and_headings(page):
    for path, anchor in links(page):
        assert path.exists()
        assert not anchor or anchor in sections(path), path


def citations(file):
    """Returns what a file cites. In Python, a citation may be split over adjacent literals."""
    text = file.read_text(errors="replace")
    if file.suffix == ".py" and "docs" in text:
        nodes = ast.walk(ast.parse(text))
        strings = [str(node.value) for node in nodes if isinstance(node, ast.Constant)]
        text = "\n".join([*strings, *re.findall(r"(?m)(?:^| )# .*", text)])
    return set(CITATION.findall(text))


def is_in_manual(citation):
    try:
        manual.read(citation)
    except manual.NotInManual:
        return False
    return True


def test_every_page_and_section_that_the_product_cites_exists():
    """Covers messages, help texts, comments, alerts, the web UI, the chart and the manifests."""
    files = [ROOT / "Dockerfile", ROOT / "Makefile"]
    for folder in ("vard_http", "config", "loadtest", "scripts"):
        files += (file for file in (ROOT / folder).rglob("*.*") if file.suffix != ".pyc")
    cited = {(file, each) for file in files if file.is_file() for each in citations(file)}
    assert {file.suffix for file, _ in cited} >= {".py", ".txt", ".yml", ".tpl", ".service"}
    missing = {
        f"{file.relative_to(ROOT)}: {citation}"
        for file, citation in cited
        if not is_in_manual(citation)
        and citation != "docs/reference/python-classes.md"  # `make docs` generates it.
    }
    assert missing == set()


def test_a_citation_is_found_although_it_is_split(tmp_path):
    source = tmp_path / "message.py"
    source.write_text('TEXT = ("see docs/guides/backups.md#re" "store")  # docs/index.md\n')
    assert citations(source) == {"docs/guides/backups.md#restore", "docs/index.md"}


def test_every_page_but_the_index_is_in_the_folder_of_a_section():
    assert {page for page in manual.pages() if page.rpartition("/")[0] not in FOLDERS} == {
        "index.md"
    }


def test_every_check_links_to_a_section():
    findings = ROOT / "vard_http/_monitoring/diagnosis/findings.toml"
    for check in tomllib.loads(findings.read_text()):
        assert linked_section(runbook(check)).strip()


def test_every_alert_links_to_the_section_that_explains_it():
    groups = yaml.safe_load((ROOT / "config/prometheus/alerts.yml").read_text())["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    for rule in rules:
        assert f"**{rule['alert']}" in linked_section(rule["annotations"]["runbook"])
    explained = re.findall(r"\*\*(Vard\w+)", (DOCS / "guides/troubleshooting.md").read_text())
    assert sorted(explained) == sorted(rule["alert"] for rule in rules)


def test_no_command_waits_for_the_deletion_of_a_pod():
    """kubectl 1.34 can wait forever if a StatefulSet replaces the pod at once."""
    files = [*PAGES, *(ROOT / "config/helm/vard-http/templates").iterdir()]
    text = "\n".join(file.read_text() for file in files)
    commands = re.findall(r"kubectl [^`\n]*\bdelete [^`\n]*\bpods?\b[^`\n]*", text)
    assert commands
    assert not [command for command in commands if "--wait=false" not in command]


def test_the_changelog_lists_the_upgrade_steps_first_and_then_data_loss_and_security():
    newest = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    parts = dict(part.split("\n", 1) for part in newest.split("\n### ")[1:])
    first = [title for title in ("Upgrade steps", "Data loss and security") if title in parts]
    assert list(parts)[: len(first)] == first
    assert parts.get("Upgrade steps", "").count("\n| --- ") <= 1
    for mark in ("**Security:**", "**Data loss:**"):
        assert newest.count(mark) == parts.get("Data loss and security", "").count(mark)
