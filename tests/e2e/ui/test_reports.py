"""The Traffic, Storage and Locks views, on a server of their own."""

import re
from collections.abc import Iterator

import msgspec
import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, expect

from tests.e2e.ui.model import add_users
from tests.e2e.ui.steps import (
    call_v3,
    contend,
    kubernetes_object,
    node,
    put_v3,
    records,
    sign_in,
    tile,
    value_v3,
)
from tests.harness.clients.browser import open_page
from tests.harness.clients.wire import request_bytes
from tests.harness.servers.processes import Server, start_server
from vard_http import embed
from vard_http._listener.fairness.queues import ClientId
from vard_http._listener.fairness.scheduler import FairScheduler
from vard_http.client import Client

MARKUP = "<img src=x onerror=window.hacked=1>"
FLOODED = "/registry/events/noisy/"


def send(server: Server, agent: str, name: str, bodies: list[object]) -> None:
    """Calls /v3/NAME with each body, as the client `agent`."""
    with server.connect() as connection:
        for body in bodies:
            headers = {"User-Agent": agent}
            response = connection.request("POST", f"/v3/{name}", headers, msgspec.json.encode(body))
            assert response.status == 200, response.body


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Starts a server that considers every request slow, and stores a pod with an old revision."""
    with start_server("vard", ["--warning-unary-request-duration=1us"]) as running:
        for _ in range(2):
            pod = kubernetes_object("Pod", "shop", "web-0", 100 << 10)
            put_v3(running, b"/registry/pods/shop/web-0", pod)
        put_v3(running, f"/registry/{MARKUP}/a".encode(), b"x" * (50 << 10))
        yield running


@pytest.fixture
def page(server: Server, browser: Browser) -> Iterator[Page]:
    """Opens the UI, and checks afterwards that no client's text became an element."""
    with open_page(browser, server.endpoint.client_url) as opened:
        yield opened
        assert opened.locator("main img").count() == 0


@pytest.mark.ci
def test_the_first_screen_names_a_flooding_and_a_listing_client(server: Server, page: Page) -> None:
    send(server, MARKUP, "kv/put", [{"key": f"{FLOODED}{n}".encode()} for n in range(100)])
    send(server, "lister", "kv/range", [{"key": b"\0", "range_end": b"\0"}] * 10)
    busiest = records(page, "Busiest clients")
    expect(busiest.filter(has_text="lister")).to_contain_text(re.compile("v3 Range.*all keys"))
    expect(busiest.filter(has_text=FLOODED)).to_contain_text(f"{MARKUP}v3 Put")

    page.get_by_role("link", name="All traffic").click()
    for order, client in (("Requests", MARKUP), ("Bytes", "lister")):
        page.get_by_role("group", name="Rank by").get_by_role("button", name=order).click()
        expect(records(page, "Clients").first).to_contain_text(client)
    records(page, "Prefixes").get_by_role("link", name=FLOODED).click()
    expect(page.locator("#keys-v3").get_by_label("Search keys")).to_have_value(FLOODED)
    expect(node(page, f"{FLOODED}0")).to_be_visible()


def test_slow_requests_and_watchers_are_listed(server: Server, page: Page) -> None:
    send(server, "writer", "kv/put", [{"key": b"slow"}])
    page.get_by_role("link", name="Slow requests").click()
    slow = records(page, "Slow requests").filter(has_text="writer")
    expect(slow).to_contain_text(re.compile(r"v3 Putslow.*(consensus|disk) [\d.]+\sm?s"))
    assert Axe().run(page).violations_count == 0
    with server.connect() as connection:
        watch = msgspec.json.encode({"create_request": {"key": b"/w/", "range_end": b"/w0"}})
        connection.send(request_bytes("POST", "/v3/watch", {"User-Agent": "observer"}, watch))
        page.get_by_role("link", name="Watchers").click()
        watcher = records(page, "Watchers").filter(has_text="observer")
        expect(watcher).to_contain_text(re.compile(r"/w/\*.*up to date"))


def test_storage_shows_what_fills_v2(server: Server, page: Page) -> None:
    with Client(server.endpoint.client_url) as client:
        client.set("/shop/cache/big", "x" * (100 << 10))
        client.set("/shop/colour", "red")
        client.set("/other/big", "x" * (50 << 10))
    page.get_by_role("tab", name="Storage").click()
    page.locator("#view-storage").get_by_role("button", name="v2", exact=True).click()
    expect(tile(page, "Keys")).to_have_text("3")
    cells = records(page, "Usage by prefix").first.get_by_role("cell")
    expect(cells).to_have_text(["shop/", "2", "100 KiB"])
    page.get_by_role("group", name="Bytes by prefix").get_by_role("link", name="shop/").click()
    expect(tile(page, "Keys")).to_have_text("2")
    records(page, "Largest keys").first.get_by_role("link").click()
    expect(page).to_have_url(re.compile("#keys/shop/cache/big$"))


def test_storage_counts_the_v2_keys_that_the_user_may_read(browser: Browser) -> None:
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        with Client(server.endpoint.client_url) as client:
            for key in ("/ann/a", "/ann/b/c", "/shared/d", "/anna/e", "/bob/_hidden", "/top"):
                client.set(key, "v")
        add_users(server)
        with open_page(browser, server.endpoint.client_url) as page:
            sign_in(page, "ann")
            page.get_by_role("tab", name="Storage").click()
            view = page.locator("#view-storage")
            view.get_by_role("button", name="v2", exact=True).click()
            expect(tile(page, "Keys")).to_have_text("3")
            expect(view.locator(".problem:visible")).to_have_text(
                "Only the keys that you may read are counted."
            )
            page.get_by_role("group", name="Bytes by prefix").get_by_role(
                "link", name="ann/"
            ).click()
            expect(tile(page, "Keys")).to_have_text("2")


def test_the_treemap_and_the_tree_lead_to_the_largest_key(page: Page) -> None:
    page.get_by_role("tab", name="Storage").click()
    expect(records(page, "Largest keys").first).to_contain_text("Pod shop/web-0")
    picture = page.get_by_role("group", name="Bytes by prefix")
    pods = picture.get_by_role("link", name="/registry/pods/")
    areas = []
    for link in (pods, picture.get_by_role("link", name=MARKUP)):
        box = link.bounding_box()
        assert box is not None
        areas.append(box["width"] * box["height"])
    assert areas[0] / areas[1] == pytest.approx(4, rel=0.05)

    expand = page.get_by_role("button", name="Expand /registry/pods/", exact=True)
    expand.press("Enter")
    cells = records(page, "Usage by prefix").filter(has_text="shop/").get_by_role("cell")
    expect(cells).to_have_text(["shop/", "1", "100 KiB", "100 KiB", "200 KiB"])
    expect(expand).to_be_focused()
    pods.click()
    expect(tile(page, "Keys")).to_have_text("1")
    picture.get_by_role("link", name="web-0").press("Enter")
    expect(page.locator("#keys-v3 h2.path")).to_have_text("/registry/pods/shop/web-0")


def test_a_lock_passes_to_its_waiter_after_a_confirmed_revoke(server: Server, page: Page) -> None:
    holder, waiter = (contend(server, b"job", name) for name in (MARKUP.encode(), b"second"))
    page.get_by_role("tab", name="Locks").click()
    rows = records(page, "Locks")
    details = r".*127\.0\.0\.1.*{}.*ago.*of 10 min"
    states = ["holds1 waiting" + details.format(holder), "waits" + details.format(waiter)]
    expect(rows).to_have_text([re.compile(state) for state in states])
    dialog = page.get_by_role("dialog")
    rows.first.get_by_role("button", name="Revoke").click()
    expect(dialog).to_contain_text(f"This deletes its 1 key: job/{holder}")
    dialog.get_by_role("button", name="Cancel").click()
    assert value_v3(server, f"job/{holder}".encode()) == MARKUP.encode()
    rows.first.get_by_role("button", name="Revoke").click()
    dialog.get_by_role("button", name="Revoke").click()
    expect(rows).to_have_text([re.compile(f"holds.*second{waiter}")])


def test_a_lock_is_found_among_more_leases_than_are_listed(server: Server, page: Page) -> None:
    for lease in range(1000, 1060):
        call_v3(server, "lease/grant", {"ID": lease, "TTL": 600})
    call_v3(server, "lease/grant", {"ID": 0x270F, "TTL": 600})
    put_v3(server, b"far/270f", b"", lease=0x270F)
    page.get_by_role("tab", name="Locks").click()
    expect(records(page, "Locks").filter(has_text="far")).to_have_count(1)
    expect(records(page, "Leases")).to_have_count(50)
    page.get_by_role("button", name="Show more").click()
    expect(records(page, "Leases").filter(has_text="far/270f")).to_have_count(1)
    page.get_by_label("Find a lock or lease").fill("far")
    expect(records(page, "Locks")).to_have_text([re.compile("^farholds")])
    expect(records(page, "Leases")).to_have_text([re.compile("^270f")])


def test_the_traffic_view_names_who_is_held_back(browser, monkeypatch):
    waiting = [(ClientId(MARKUP, "10.0.0.7"), 250.0)]
    monkeypatch.setattr(FairScheduler, "held_back", lambda _: waiting)
    with embed.Server() as member, open_page(browser, member.endpoint) as page:
        page.get_by_role("link", name="All traffic").click()
        expect(records(page, "Held back")).to_contain_text(f"{MARKUP}10.0.0.7250")
        waiting.clear()
        expect(page.get_by_text("Held back in the last")).to_be_hidden()
