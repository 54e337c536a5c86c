"""This script takes the screenshots docs/images/ui-*.png of a three-member cluster under load.

Run it with `python -m scripts.screenshots`. Clients read and write for two minutes, and the leader
is killed and restarted, so that the charts and the election timeline have real content.
"""

from __future__ import annotations

import contextlib
import io
import random
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from PIL import Image
from playwright.sync_api import Browser, Page

from tests.harness.cluster import Cluster, running_cluster
from tests.harness.processes import Server, ServerDied
from tests.harness.wire import FORM, Connection, ConnectionEnded, ReadTimeout
from tests.ui.browser import open_page, running_browser
from tests.ui.steps import call_v3, edit, open_v3, put_v3

IMAGES: Final = Path(__file__).parents[1] / "docs" / "images"
RECORDING_SECONDS: Final = 125
DESKTOP: Final = {"width": 1200, "height": 900}
PHONE: Final = {"width": 390, "height": 844}

SETTINGS: Final = {
    "/config/billing/currency": "EUR",
    "/config/billing/retries": "5",
    "/config/search/replicas": "3",
    "/config/search/feature.json": (
        '{\n  "ranking": "bm25",\n  "fuzzy": true,\n  "boost": { "title": 2.5, "body": 1 }\n}'
    ),
    "/config/web/banner": "Maintenance on Sunday, 02:00 to 03:00 UTC",
    "/config/web/theme": "calm",
    "/flags/new-checkout": "on",
    "/flags/dark-mode": "20%",
}
SERVICES: Final = ("billing", "search", "web", "mail")


def main() -> None:
    """Takes all screenshots and prints their sizes."""
    IMAGES.mkdir(exist_ok=True)
    with (
        running_cluster("vard", 3) as cluster,
        running_browser() as browser,
        background_load(cluster),
    ):
        member = cluster.followers()[0]
        with open_page(browser, member.endpoint.client_url, viewport=DESKTOP) as page:
            wait_through_an_election(cluster, page, member)
            save_screenshot(page, "ui-cluster-light", full=True)
            page.emulate_media(color_scheme="dark")
            save_screenshot(page, "ui-cluster-dark", full=True)
            capture_phone(browser, member)
            page.emulate_media(color_scheme="light")
            browse(page)
            save_screenshot(page, "ui-keys")
            page.keyboard.press("Escape")
            browse_v3(page, member)
            save_screenshot(page, "ui-v3")
            page.emulate_media(color_scheme="dark")
            page.keyboard.press("Escape")
            page.keyboard.press("3")
            time.sleep(1)
            save_screenshot(page, "ui-events-dark")
    for image in sorted(IMAGES.glob("ui-*.png")):
        print(f"{image.name}: {image.stat().st_size // 1024} KiB")


def wait_through_an_election(cluster: Cluster, page: Page, member: Server) -> None:
    """Waits for RECORDING_SECONDS, and kills and restarts the leader in that time."""
    started = time.monotonic()
    page.wait_for_timeout(50_000)
    leader = cluster.leader()
    if leader is not member:
        leader.kill()
        page.wait_for_timeout(9_000)
        leader.start()
    page.wait_for_timeout(max(0.0, RECORDING_SECONDS - (time.monotonic() - started)) * 1000)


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
    """Opens a v3 key that has a history, and shows the diff of its last change."""
    feature = SETTINGS["/config/search/feature.json"]
    for value in ("{}", feature, feature.replace("bm25", "tfidf").replace("2.5", "3")):
        put_v3(member, b"config/search/feature.json", value.encode())
    lease = call_v3(member, "lease/grant", {"TTL": 60})["ID"]
    for key, options in (("config/web/theme", {}), ("locks/nightly", {"lease": lease})):
        put_v3(member, key.encode(), b"calm", **options)
    for number in range(24):
        key = f"registry/pods/default/web-{number:02d}"
        put_v3(member, key.encode(), b"k8s\x00", lease=lease if number % 5 == 3 else 0)
    view = open_v3(page, "config/search/feature.json")
    view.get_by_role("list", name="History").get_by_role("listitem").first.click()
    view.get_by_role("button", name="Undo this change").wait_for()
    view.get_by_label("Search keys").fill("")
    time.sleep(1.5)


def capture_phone(browser: Browser, member: Server) -> None:
    """Takes the screenshot at the size of a phone."""
    url = member.endpoint.client_url
    with open_page(browser, url, viewport=PHONE, color_scheme="dark", is_mobile=True) as page:
        page.wait_for_timeout(6_000)
        save_screenshot(page, "ui-phone")


def save_screenshot(page: Page, name: str, *, full: bool = False) -> None:
    """Saves a screenshot with 256 colours, which looks the same at a third of the size."""
    with Image.open(io.BytesIO(page.screenshot(full_page=full))) as shot:
        shot.convert("RGB").quantize(256).save(IMAGES / f"{name}.png", optimize=True)


@contextlib.contextmanager
def background_load(cluster: Cluster) -> Iterator[None]:
    """Runs clients against every member for the duration of the block."""
    with cluster.leader().connect() as connection:
        for key, value in SETTINGS.items():
            put(connection, key, value)
        put(connection, "/locks/nightly-backup", "worker-7", ttl=3600)
        put(connection, "/locks/schema", "migrate-42", ttl=900)
    stop = threading.Event()
    clients = [
        threading.Thread(target=run_client, args=(server, stop, seed))
        for seed, server in enumerate(cluster.servers * 2)
    ]
    for thread in clients:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in clients:
            thread.join()


def run_client(server: Server, stop: threading.Event, seed: int) -> None:
    """Simulates a service that reads settings and registers itself. It reconnects after errors."""
    rng = random.Random(seed)
    connection_errors = (OSError, ConnectionEnded, ReadTimeout, ServerDied)
    while not stop.wait(0.2):
        with contextlib.suppress(*connection_errors), server.connect() as connection:
            while not stop.wait(rng.uniform(0.005, 0.02)):
                send_random_request(connection, rng)


def send_random_request(connection: Connection, rng: random.Random) -> None:
    """Sends a read, a quorum read, a registration with a TTL, or a queued job."""
    key = rng.choice(list(SETTINGS))
    roll = rng.random()
    if roll < 0.6:
        connection.request("GET", f"/v2/keys{key}")
    elif roll < 0.75:
        connection.request("GET", f"/v2/keys{key}?quorum=true")
    elif roll < 0.97:
        host = f"/services/{rng.choice(SERVICES)}/host{rng.randrange(6)}"
        put(connection, host, f"10.0.{rng.randrange(4)}.{rng.randrange(250)}:8080", ttl=60)
    else:
        connection.request("POST", "/v2/keys/queue", {"Content-Type": FORM}, b"value=job&ttl=5")


def put(connection: Connection, key: str, value: str, ttl: int | None = None) -> None:
    """Sets a v2 key."""
    form = {"value": value} | ({"ttl": str(ttl)} if ttl else {})
    connection.request("PUT", f"/v2/keys{key}", {"Content-Type": FORM}, urlencode(form).encode())


if __name__ == "__main__":
    main()
