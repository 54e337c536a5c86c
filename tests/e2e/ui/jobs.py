"""Walkthroughs of common tasks in the web UI, as a first-time user would do them.

They use only clicks, without shortcuts or deep links. Each yields the page and a caption after
every step. test_jobs.py runs them as tests, and scripts/ui_walkthroughs.py records them.
"""

import contextlib
import re
from collections.abc import Iterator
from typing import Final

from playwright.sync_api import Browser, Page, expect

from tests.e2e.ui.steps import edit, node, value
from tests.e2e.vardctl.scenarios import shop
from tests.harness.clients.browser import expect_healthy, open_page
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server

KEY: Final = "/shop/web/timeout"
WIDTH_PX: Final = 1100
HEIGHT_PX: Final = 640

Steps = Iterator[tuple[Page, str]]


@contextlib.contextmanager
def visit(browser: Browser, server: Server) -> Iterator[Page]:
    """Opens a member's root URL, which redirects to the UI."""
    url = server.endpoint.client_url
    with open_page(
        browser, url, path="/", viewport={"width": WIDTH_PX, "height": HEIGHT_PX}
    ) as page:
        yield page


def check_health(browser: Browser, cluster: Cluster) -> Steps:
    """Kills a follower, checks that the UI names it and gives advice, and restarts it."""
    served, victim = cluster.followers()
    with visit(browser, served) as page:
        expect_healthy(page)
        yield page, "Open the address of any member"
        victim.kill()
        try:
            findings = page.locator(".findings")
            expect(page.locator("#state")).to_have_text("not healthy")
            expect(findings).to_contain_text(f"{victim.endpoint.name}: unreachable")
            expect(findings).to_contain_text("the next failure stops all writes")
            expect(findings).to_contain_text("Start it, or check its process")
            yield page, "A member is down: Health names it and gives advice"
        finally:
            victim.start()
        expect_healthy(page)
        yield page, "The member has been restarted"


def find_key(page: Page) -> Steps:
    """Signs in, searches for a key and opens it."""
    page.get_by_role("button", name="Sign in").click()
    page.get_by_label("User", exact=True).fill("ann")
    page.get_by_label("Password").fill("pw")
    page.get_by_role("dialog").get_by_role("button", name="Sign in").click()
    page.get_by_role("tab", name="Keys").click()
    page.get_by_label("Search keys").fill("timeout")
    expect(node(page, KEY)).to_be_visible()
    yield page, "Under Keys, type a part of the name"
    node(page, KEY).click()
    expect(page.get_by_label("Value", exact=True)).to_have_value("5")


def change_value(browser: Browser) -> Steps:
    """Finds a key, edits its value and saves it."""
    with shop() as (server, _), visit(browser, server) as page:
        yield from find_key(page)
        expect(page.get_by_label("Value", exact=True)).not_to_be_editable()
        yield page, "A click only shows the value"
        edit(page, "45")
        expect(page.get_by_label("Difference")).to_have_text(re.compile(r"- 5\s+\+ 45"))
        assert value(server, KEY) == "5"
        yield page, "Edit: what saving would change is shown as you type"
        page.get_by_role("button", name="Save", exact=True).click()
        expect(page.locator(".message")).to_contain_text("Saved")
        assert value(server, KEY) == "45"
        expect(node(page, KEY)).to_contain_text("45")
        yield page, "Save writes the value, unless it was changed concurrently"


def undo_change(browser: Browser) -> Steps:
    """Finds the author of a change in the history and undoes the change."""
    with shop() as (server, _), visit(browser, server) as page:
        yield from find_key(page)
        changes = page.get_by_role("list", name="History").get_by_role("listitem")
        expect(changes).to_contain_text(["bob@", "ann@"])
        yield page, "History says who changed it, and when"
        changes.first.click()
        expect(page.get_by_label("Difference")).to_have_text(re.compile(r"- 30\s+\+ 5"))
        yield page, "A click shows what bob did"
        page.get_by_role("button", name="Undo this change").click()
        expect(changes).to_contain_text(["ann@", "bob@", "ann@"])
        assert value(server, KEY) == "30"
        yield page, "Undo brings the old value back, and is in the history, too"
