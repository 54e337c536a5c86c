"""Checks that `make docs` builds a complete, self-contained site without broken links."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts import client_reference
from tests.harness.paths import ROOT


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Builds the site in strict mode, in which a broken link is an error."""
    directory = tmp_path_factory.mktemp("site")
    shutil.copy(ROOT / "mkdocs.yml", directory)
    shutil.copytree(ROOT / "docs", directory / "docs")
    client_reference.write(directory / "docs" / "reference/python-classes.md")
    program = Path(sys.executable).with_name("zensical")
    result = subprocess.run(
        [program, "build", "--strict"], cwd=directory, capture_output=True, text=True
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return directory / "site"


def test_it_has_every_page_and_loads_nothing_from_elsewhere(site: Path) -> None:
    docs = site.parent / "docs"
    pages = {path.relative_to(docs).with_suffix(".html") for path in docs.rglob("*.md")}
    assert {page for page in pages if not (site / page).exists()} == set()
    loaded = re.compile(r'<(?:script|img|link rel="(?:stylesheet|icon)")[^>]*"(https?://[^"]*)')
    assert {url for page in pages for url in loaded.findall((site / page).read_text())} == set()


def test_the_reference_lists_the_methods_of_the_clients(site: Path) -> None:
    text = (site / "reference" / "python-classes.html").read_text()
    assert {
        name for name in ("create_in_order", "fencing_index", "transact") if name not in text
    } == set()
