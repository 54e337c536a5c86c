"""Checks the manual's links, and those that lead to it from checks and alerts."""

import re
import tomllib

import pytest
import yaml

from tests.harness.paths import DOCS, ROOT
from vard_http._monitoring.diagnosis.runbooks import runbook

pytestmark = pytest.mark.smoke

PAGES = sorted([*ROOT.glob("*.md"), *DOCS.rglob("*.md")])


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


def test_the_changelog_lists_data_loss_and_security_first():
    text = (ROOT / "CHANGELOG.md").read_text()
    for release in text.split("\n## ")[1:]:
        before, _, section = release.partition("\n### Data loss and security\n")
        assert not section or "\n### " not in before
        assert release.count("**Security:**") == section.split("\n### ")[0].count("**Security:**")
