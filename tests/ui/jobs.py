"""What people want of a cluster, clicked by somebody who has read nothing: no shortcut, no link.

Each job yields what has just been done, once the page shows it. `python -m tests.ui.jobs` makes
docs/images/page-*.png of that, pictures that move.
"""

from __future__ import annotations

import contextlib
import io
import re
from collections.abc import Iterator
from typing import Final

from PIL import Image, ImageDraw
from playwright.sync_api import Browser, Page, expect

from tests.ctl.jobs import IMAGES, shop
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.processes import Server
from tests.ui.browser import TIMEOUT_MS, expect_healthy, open_page, running_browser
from tests.ui.steps import edit, node, value

KEY: Final = "/shop/web/timeout"
WIDTH, HEIGHT, CAPTION = 1100, 640, 48
STEP_MS: Final = 3000

Steps = Iterator[tuple[Page, str]]


@contextlib.contextmanager
def visited(browser: Browser, server: Server) -> Iterator[Page]:
    """What the address of a member leads to."""
    url = server.endpoint.client_url
    with open_page(browser, url, path="/", viewport={"width": WIDTH, "height": HEIGHT}) as page:
        yield page


def well(browser: Browser, cluster: Cluster) -> Steps:
    served, lost = cluster.followers()
    with visited(browser, served) as page:
        expect_healthy(page)
        yield page, "Open the address of any member"
        lost.kill()
        try:
            findings = page.locator(".findings")
            expect(page.locator("#state")).to_have_text("not healthy")
            expect(findings).to_contain_text(f"{lost.endpoint.name}: unreachable")
            expect(findings).to_contain_text("the next loss stops all writes")
            expect(findings).to_contain_text("Start it, or look at its process")
            yield page, "A member has died: Health says which, what that means, and what to do"
        finally:
            lost.start()
        expect_healthy(page)
        yield page, "It was started again"


def find(page: Page) -> Steps:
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


def change(browser: Browser) -> Steps:
    with shop() as (server, _), visited(browser, server) as page:
        yield from find(page)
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
        yield page, "Save writes it, unless somebody else has changed it meanwhile"


def who(browser: Browser) -> Steps:
    with shop() as (server, _), visited(browser, server) as page:
        yield from find(page)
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


def record(name: str, steps: Steps) -> None:
    frames = []
    for number, (page, caption) in enumerate(steps, 1):
        page.wait_for_timeout(1200)  # until the figures have followed
        frame = Image.new("RGB", (WIDTH, CAPTION + HEIGHT), "#1b1f26")
        frame.paste(Image.open(io.BytesIO(page.screenshot())), (0, CAPTION))
        ImageDraw.Draw(frame).text((16, 11), f"{number}. {caption}", font_size=22)
        frames.append(frame)
    first, *rest = frames
    first.save(IMAGES / f"page-{name}.png", save_all=True, append_images=rest, duration=STEP_MS)


if __name__ == "__main__":
    expect.set_options(timeout=TIMEOUT_MS)
    with running_browser() as running:
        record("change", change(running))
        record("who", who(running))
        with running_cluster("vard", 3) as three:
            record("well", well(running, three))
