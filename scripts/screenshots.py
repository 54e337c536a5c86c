"""Takes the screenshots docs/images/ui-*.png of a three-member cluster under load.

Run it with `python -m scripts.screenshots`. Clients read and write for two minutes, and the leader
is killed and restarted, so that the charts and the election timeline have real content.
"""

import io
import re
import time
from pathlib import Path
from typing import Final

from PIL import Image
from playwright.sync_api import Browser, Page, expect

from scripts.screenshot_load import SETTINGS, background_load
from tests.e2e.ui.steps import edit, node, open_v3, put_v3, records
from tests.harness.clients.browser import TIMEOUT_MS, open_page, running_browser
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server

IMAGES: Final = Path(__file__).parents[1] / "docs" / "images"
RECORDING_SECONDS: Final = 105
OUTAGE_SECONDS: Final = 5
SETTLE_MS: Final = 3000
PAGE_LOAD_MS: Final = 15_000
"""Loading the page slows the members down, which the percentiles show for ten seconds."""

FLAGS: Final = ("--warning-unary-request-duration=100ms",)
DESKTOP: Final = {"width": 1200, "height": 900}
README_HEIGHT_PX: Final = 1262
"""The picture in the README ends below v3's charts."""

PHONE: Final = {"width": 390, "height": 844}

_UNSETTLED: Final = re.compile("warnings|checking")


def main() -> None:
    """Takes all screenshots and prints their sizes."""
    IMAGES.mkdir(exist_ok=True)
    with (
        running_cluster("vard", 3, FLAGS) as cluster,
        running_browser() as browser,
        background_load(cluster),
    ):
        member = cluster.followers()[0]
        wait_through_an_election(cluster)
        with open_page(browser, member.endpoint.client_url, viewport=DESKTOP) as page:
            page.wait_for_timeout(PAGE_LOAD_MS)
            page.set_viewport_size({"width": DESKTOP["width"], "height": README_HEIGHT_PX})
            save_screenshot(page, "ui-cluster-light")
            page.emulate_media(color_scheme="dark")
            save_screenshot(page, "ui-cluster-dark", full=True)
            page.emulate_media(color_scheme="light")
            capture_reports(page)
            browse(page)
            save_screenshot(page, "ui-keys")
            page.get_by_role("button", name="Cancel").click()
            browse_v3(page, member)
            save_screenshot(page, "ui-v3")
            capture_events(page)
        capture_phone(browser, member)
    for image in sorted(IMAGES.glob("ui-*.png")):
        print(f"{image.name}: {image.stat().st_size // 1024} KiB")


def wait_through_an_election(cluster: Cluster) -> None:
    """Waits for RECORDING_SECONDS, and kills and restarts the leader in that time."""
    started = time.monotonic()
    time.sleep(RECORDING_SECONDS / 3)
    leader = cluster.leader()
    leader.kill()
    time.sleep(OUTAGE_SECONDS)
    leader.start()
    time.sleep(max(0.0, RECORDING_SECONDS - (time.monotonic() - started)))


def capture_reports(page: Page) -> None:
    """Takes the screenshots of the Traffic, Storage and Locks views."""
    for name, fragment, table, height in (
        ("traffic", "traffic", "Activity", 900),
        ("slow", "traffic/slow", "Slow requests", 480),
        ("storage", "storage", "Largest keys", 900),
        ("locks", "locks", "Locks", 640),
    ):
        page.set_viewport_size({"width": DESKTOP["width"], "height": height})
        page.evaluate("(fragment) => { location.hash = fragment; }", fragment)
        records(page, table).first.wait_for()
        save_screenshot(page, f"ui-{name}")
    page.set_viewport_size({"width": DESKTOP["width"], "height": DESKTOP["height"]})


def browse(page: Page) -> None:
    """Opens some directories and starts to edit a key."""
    page.keyboard.press("2")
    for key in ("/services/search", "/services", "/config/search/feature.json"):
        page.keyboard.press("/")
        page.keyboard.type(key)
        page.keyboard.press("Enter")
        page.locator("h2.path", has_text=key).wait_for()
    edit(page, SETTINGS[key].replace("2.5", "3"))
    time.sleep(1.5)


def browse_v3(page: Page, member: Server) -> None:
    """Opens a v3 key that has a history, with the diff of its last change, and some folders."""
    feature = SETTINGS["/config/search/feature.json"]
    for value in ("{}", feature, feature.replace("bm25", "tfidf").replace("2.5", "3")):
        put_v3(member, b"/config/search/feature.json", value.encode())
    view = open_v3(page, "/config/search/feature.json")
    view.get_by_role("list", name="History").get_by_role("listitem").first.click()
    view.get_by_role("button", name="Undo this change").wait_for()
    view.get_by_label("Search keys").fill("")
    node(page, "feature.json").wait_for()
    view.get_by_role("tree").press("End")
    page.keyboard.press("ArrowRight")
    node(page, "pods/").wait_for()
    time.sleep(1.5)


def capture_events(page: Page) -> None:
    """Takes the screenshot of the Events view, in dark colours."""
    page.emulate_media(color_scheme="dark")
    page.keyboard.press("Escape")
    page.keyboard.press("3")
    page.wait_for_timeout(SETTLE_MS)
    # Drawing the events in software can keep a busy machine's browser from polling the members.
    page.keyboard.press("p")
    page.wait_for_timeout(SETTLE_MS)
    save_screenshot(page, "ui-events-dark")


def capture_phone(browser: Browser, member: Server) -> None:
    """Takes the screenshot at the size of a phone."""
    url = member.endpoint.client_url
    with open_page(browser, url, viewport=PHONE, color_scheme="dark", is_mobile=True) as page:
        page.wait_for_timeout(SETTLE_MS)
        save_screenshot(page, "ui-phone")


def save_screenshot(page: Page, name: str, *, full: bool = False) -> None:
    """Saves a screenshot with 256 colours, which looks the same at a third of the size."""
    with Image.open(io.BytesIO(take_screenshot(page, full=full))) as shot:
        shot.convert("RGB").quantize(256).save(IMAGES / f"{name}.png", optimize=True)


def take_screenshot(page: Page, *, full: bool = False) -> bytes:
    """Returns a PNG of the page at a moment without the warnings that a busy machine causes."""
    warnings = page.locator("#state").filter(has_text=_UNSETTLED).or_(page.locator("#notice-home"))
    while True:
        expect(warnings).to_have_count(0, timeout=TIMEOUT_MS)
        image = page.screenshot(full_page=full)
        if not warnings.count():
            return image


if __name__ == "__main__":
    main()
