"""Checks the manual's structure: an index of all guides, and links that lead somewhere."""

import re
import tomllib

import pytest
import yaml

from tests.packaging.distributions import ROOT
from vard_http import __version__
from vard_http._features.monitoring.diagnosis.runbooks import runbook

pytestmark = pytest.mark.smoke

DOCS = ROOT / "docs"
PAGES = sorted([*ROOT.glob("*.md"), *DOCS.rglob("*.md")])
NAVIGATION = yaml.safe_load((ROOT / "mkdocs.yml").read_text())["nav"]
GUIDES = [
    page
    for part in NAVIGATION
    for title in ("Getting started", "How-to")
    for entry in part.get(title, ())
    for page in entry.values()
]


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


def test_the_index_lists_the_guides():
    assert {"quickstart.md", "operations.md"} <= set(GUIDES)
    listed = (DOCS / "index.md").read_text()
    assert [page for page in GUIDES if f"({page})" not in listed] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_to_files_and_headings(page):
    for path, anchor in links(page):
        assert path.exists()
        assert not anchor or anchor in sections(path), path


def test_every_picture_is_shown():
    linked = {path for page in PAGES for path, _ in links(page)}
    assert set((DOCS / "images").resolve().iterdir()) - linked == set()


def test_every_check_links_to_a_section():
    findings = ROOT / "vard_http/_features/monitoring/diagnosis/findings.toml"
    for check in tomllib.loads(findings.read_text()):
        assert linked_section(runbook(check)).strip()


def test_every_alert_links_to_the_section_that_explains_it():
    groups = yaml.safe_load((ROOT / "config/prometheus/alerts.yml").read_text())["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    for rule in rules:
        assert f"**{rule['alert']}" in linked_section(rule["annotations"]["runbook"])
    explained = re.findall(r"\*\*(Vard\w+)", (DOCS / "troubleshooting.md").read_text())
    assert sorted(explained) == sorted(rule["alert"] for rule in rules)


def test_the_upgrade_guide_is_for_this_version():
    series = ".".join(__version__.split(".")[:2])
    assert f"/opt/vard-http-{series}\n" in linked_section("docs/upgrade.md#rollback")


def test_no_command_waits_for_the_deletion_of_a_pod():
    """kubectl 1.34 can wait forever if a StatefulSet replaces the pod at once."""
    files = [*PAGES, *(ROOT / "config/helm/vard-http/templates").iterdir()]
    text = "\n".join(file.read_text() for file in files)
    commands = re.findall(r"kubectl [^`\n]*\bdelete [^`\n]*\bpods?\b[^`\n]*", text)
    assert commands
    assert not [command for command in commands if "--wait=false" not in command]
