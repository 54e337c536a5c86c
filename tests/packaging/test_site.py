"""The site of `make docs`, read from disk as people do who have no server for it."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.packaging import reference
from tests.packaging.distributions import ROOT
from tests.ui.browser import TIMEOUT_MS, running_browser

CUT_OFF = """() => {
    const wide = document.scrollingElement.clientWidth + 1;
    const scrolls = (each) => each && (getComputedStyle(each).overflowX === "auto"
        || scrolls(each.parentElement));
    return [...document.querySelectorAll(".md-content :is(table, pre, img, p, li)")]
        .filter((each) => each.getBoundingClientRect().right > wide && !scrolls(each))
        .map((each) => each.tagName + ": " + each.textContent.slice(0, 60));
}"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built strictly, so that every bad link fails."""
    place = tmp_path_factory.mktemp("site")
    shutil.copy(ROOT / "mkdocs.yml", place)
    shutil.copytree(ROOT / "docs", place / "docs")
    reference.write(place / "docs" / "reference.md")
    program = Path(sys.executable).with_name("zensical")
    done = subprocess.run([program, "build", "--strict"], cwd=place, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return place / "site"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with running_browser() as running:
        yield running


def opened(browser: Browser, page: Path, **context: object) -> Page:
    tab = browser.new_context(**context).new_page()  # type: ignore[arg-type]
    tab.set_default_timeout(TIMEOUT_MS)
    tab.goto(page.as_uri())
    return tab


def test_it_has_every_page_and_loads_nothing_from_elsewhere(site: Path) -> None:
    docs = site.parent / "docs"
    pages = {path.relative_to(docs).with_suffix(".html") for path in docs.rglob("*.md")}
    assert {page for page in pages if not (site / page).exists()} == set()
    loaded = re.compile(r'<(?:script|img|link rel="(?:stylesheet|icon)")[^>]*"(https?://[^"]*)')
    assert {url for page in pages for url in loaded.findall((site / page).read_text())} == set()


def test_the_reference_has_what_the_clients_do(site: Path) -> None:
    text = (site / "reference.html").read_text()
    assert {
        name for name in ("create_in_order", "fencing_index", "attempts") if name not in text
    } == set()


def test_search_works_from_disk(site: Path, browser: Browser) -> None:
    page = opened(browser, site / "index.html")
    page.keyboard.press("Control+k")
    page.keyboard.type("fencing")
    page.get_by_text("Locks and elections").first.wait_for()


@pytest.mark.parametrize("width", [390, 820, 1280])
def test_nothing_is_cut_off(site: Path, browser: Browser, width: int) -> None:
    for name in ("index", "benchmarks", "compatibility", "etcd-v3-contract", "vardctl"):
        page = opened(browser, site / f"{name}.html", viewport={"width": width, "height": 900})
        page.locator("h1").wait_for()
        assert page.evaluate(CUT_OFF) == [], name
        page.context.close()


def test_it_is_dark_where_the_system_is(site: Path, browser: Browser) -> None:
    page = opened(browser, site / "index.html", color_scheme="dark")
    colour = page.evaluate("getComputedStyle(document.body).backgroundColor")
    assert max(map(int, re.findall(r"\d+", colour)[:3])) < 60
