"""Tests of each view for accessibility and overflow at phone and tablet widths."""

from collections.abc import Iterator

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, expect

from tests.e2e.ui.steps import contend, edit, open_events, open_key, open_v3, put, put_v3, records
from tests.harness.clients.browser import expect_healthy
from tests.harness.servers.cluster import Cluster

LONG = "/" + "a-rather-long-name-without-spaces" * 4

# Returns the elements that extend beyond the window or need horizontal scrolling.
CUT_OFF = """() => {
    const width = document.documentElement.clientWidth;
    return [...document.querySelectorAll("body *")].filter((one) => one.checkVisibility()
        && !one.closest("svg") && (one.getBoundingClientRect().right > width + 1
        || (/auto|scroll/.test(getComputedStyle(one).overflowX)
            && one.scrollWidth > one.clientWidth + 1))).map((one) => one.outerHTML.slice(0, 120));
}"""


def dialog(page: Page, button: str) -> Iterator[str]:
    """Opens the dialog behind a button, yields its name, and closes it."""
    page.get_by_role("button", name=button).first.click()
    expect(page.get_by_role("dialog")).to_be_visible()
    yield button
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)


def views(cluster: Cluster, page: Page) -> Iterator[str]:
    """Visits each view and dialog, and yields its name while it is shown."""
    expect_healthy(page)
    yield "cluster"
    yield from dialog(page, "Add member")
    put(cluster.servers[0], f"/views{LONG}", "y" * 400, "ttl=6000")
    open_key(page, "/views")
    yield "directory"
    yield from dialog(page, "New key here")
    yield from dialog(page, "Point in time")
    open_key(page, f"/views{LONG}")
    yield from dialog(page, "Copy or rename")
    edit(page, "x" * 400)
    yield "editing"
    page.get_by_role("button", name="Cancel").click()
    for text in (b"old", b"z" * 400):
        put_v3(cluster.servers[0], LONG.encode(), text)
    view = open_v3(page, LONG)
    view.get_by_role("list", name="History").get_by_role("listitem").first.click()
    expect(view.get_by_role("button", name="Undo this change")).to_be_visible()
    yield "history"
    open_events(page)
    put(cluster.servers[0], f"/views{LONG}", "z" * 400)
    expect(page.locator(".events tbody tr").first).to_be_visible()
    yield "events"
    contend(cluster.servers[0], LONG.encode(), b"z" * 400)
    for tab, table in (("Traffic", "Activity"), ("Storage", "Largest keys"), ("Locks", "Locks")):
        page.get_by_role("tab", name=tab).click()
        expect(records(page, table).first).to_be_visible()
        yield tab
    page.keyboard.press("?")
    expect(page.get_by_role("dialog")).to_be_visible()
    yield "shortcuts"


@pytest.mark.parametrize(("width", "scheme"), [(390, "light"), (820, "dark")])
def test_nothing_is_cut_off_and_axe_finds_nothing(
    cluster: Cluster, page: Page, width: int, scheme: str
) -> None:
    page.set_viewport_size({"width": width, "height": 844})
    page.emulate_media(color_scheme=scheme, reduced_motion="reduce")  # type: ignore[arg-type]
    problems = {}
    for name in views(cluster, page):
        result = Axe().run(page)
        problems[name] = (
            page.evaluate(CUT_OFF),
            result.generate_report() if result.violations_count else "",
        )
    assert problems == dict.fromkeys(problems, ([], ""))
