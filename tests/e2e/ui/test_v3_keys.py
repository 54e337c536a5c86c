"""v3 keys in the web UI: history, leases, paging and permissions."""

import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.e2e.ui.steps import (
    call_v3,
    edit,
    fill_v3,
    kubernetes_object,
    node,
    open_events,
    open_v3,
    put_v3,
    records,
    row,
    value_v3,
)
from tests.harness.clients.browser import open_page
from tests.harness.clients.reports import b64, enable_v3_auth
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server
from vard_http import embed


@pytest.mark.ci
def test_a_change_is_shown_and_restored(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    for value in (b"a\nb\nc", b"a\nB\nc", b"new"):
        put_v3(server, b"past", value)
    view = open_v3(page, "past")
    changes = view.get_by_role("list", name="History").get_by_role("listitem")
    expect(changes).to_have_count(3)
    changes.nth(1).click()
    difference = view.get_by_label("Difference")
    expect(difference).to_have_text(re.compile(r"^\s*  a\s+- b\s+\+ B\s+  c\s*$"))
    view.get_by_role("button", name="Compare with current").click()
    expect(difference).to_contain_text("+ new")
    view.get_by_role("button", name="Restore this value").click()
    expect(view.locator(".message")).to_contain_text("Saved")
    expect(changes).to_have_count(4)
    assert value_v3(server, b"past") == b"a\nB\nc"


@pytest.mark.parametrize("is_deleted", [False, True])
def test_restoring_does_not_overwrite_a_concurrent_change(
    cluster: Cluster, page: Page, is_deleted: bool
) -> None:
    server = cluster.servers[0]
    key = "revived" if is_deleted else "raced"
    for value in (b"old", b"newer"):
        put_v3(server, key.encode(), value)
    if is_deleted:
        call_v3(server, "kv/deleterange", {"key": b64(key)})
    view = open_v3(page, key)
    view.get_by_role("list", name="History").get_by_role("listitem").last.click()
    back = view.get_by_role("button", name="Restore this value")
    expect(back).to_be_enabled()
    put_v3(server, key.encode(), b"theirs")
    expect(view.get_by_label("Value", exact=True)).to_have_value("theirs")
    back.click()
    expect(view.get_by_label("Difference").first).to_contain_text("- theirs")
    assert value_v3(server, key.encode()) == b"theirs"
    view.get_by_role("button", name="Overwrite with mine").click()
    expect(view.locator(".message")).to_contain_text("Saved")
    assert value_v3(server, key.encode()) == b"old"


def test_a_deleted_key_is_restored(cluster: Cluster, page: Page) -> None:
    put_v3(cluster.servers[0], b"lost", b"precious")
    view = open_v3(page, "lost")
    view.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    expect(view.locator(".message")).to_have_text("Deleted.")
    expect(node(page, "lost")).to_have_count(0)
    view.get_by_role("list", name="History").get_by_role("button", name="delete").click()
    view.get_by_role("button", name="Restore deleted value").click()
    expect(view.locator(".message")).to_contain_text("Saved")
    expect(node(page, "lost")).to_be_visible()
    assert value_v3(cluster.servers[0], b"lost") == b"precious"


def test_binary_keys_and_values_are_escaped_and_preserved(cluster: Cluster, page: Page) -> None:
    key = b"raw/\xff\x00\xc3\xa4"
    value = b"\x00\xfe\nk8s"
    put_v3(cluster.servers[0], key, value)
    view = open_v3(page, "raw/\\xff\\x00ä")
    field = view.get_by_label("Value", exact=True)
    expect(field).to_have_value("\\x00\\xfe\nk8s")
    edit(view, "\\x00\\xfe\nother")
    view.get_by_role("button", name="Save", exact=True).click()
    expect(view.locator(".message")).to_contain_text("Saved")
    assert value_v3(cluster.servers[0], key) == b"\x00\xfe\nother"


def test_keys_and_values_are_searched(cluster: Cluster, page: Page) -> None:
    put_v3(cluster.servers[0], b"hay/Needle", b"1")
    put_v3(cluster.servers[0], b"hay/stack", b"a needle")
    view = open_v3(page, "hay/stack")
    view.get_by_label("Search keys").fill("needle")
    view.get_by_label("anywhere in the key").check()
    names = view.get_by_role("treeitem").locator(".name")
    expect(names).to_have_text(["hay/Needle"])
    view.get_by_label("include values").check()
    expect(names).to_have_text(["hay/Needle", "hay/stack"])
    expect(view.get_by_role("status").filter(has_text="2 found")).to_be_visible()
    node(page, "hay/Needle").click()
    expect(view.get_by_label("Value", exact=True)).to_have_value("1")


def test_a_kubernetes_object_is_shown_by_kind_namespace_and_name(
    cluster: Cluster, page: Page
) -> None:
    key = "/registry/pods/shop/web-0"
    pod = kubernetes_object("Pod", "shop", "web-0", 300)
    put_v3(cluster.servers[0], key.encode(), pod)
    view = open_v3(page, key)
    expect(view.locator(".metadata")).to_contain_text("KindPod (v1)NamespaceshopNameweb-0")
    expect(view.get_by_role("list", name="History")).to_contain_text("Pod shop/web-0")
    page.evaluate("location.hash = '#prefix/%2Fregistry%2Fpods%2Fshop%2F'")
    expect(node(page, key)).to_contain_text("Pod shop/web-0")
    cells = view.get_by_role("row").filter(has_text="web-0").get_by_role("cell")
    expect(cells.nth(1)).to_have_text("Pod shop/web-0")
    expect(cells.nth(2)).to_have_text(f"{len(pod)} B")


def test_many_keys_are_loaded_by_prefix_in_pages(cluster: Cluster, page: Page) -> None:
    fill_v3(cluster.leader(), b"many/", 12_000)
    read: list[str] = []
    page.on(
        "request", lambda request: read.append(request.url) if "kv/range" in request.url else None
    )
    view = open_v3(page, "many/000000")
    view.get_by_label("Search keys").fill("many/")
    expect(view.get_by_role("status").filter(has_text="12,000 keys")).to_be_visible()
    expect(node(page, "many/000000")).to_be_visible()
    put_v3(cluster.servers[0], b"many/000000a", b"")
    expect(node(page, "many/000000a")).to_be_visible()
    expect(view.get_by_role("status").filter(has_text="12,001 keys")).to_be_visible()
    assert len(read) < 25  # The tree and the table would each need 60 pages for all keys.
    page.evaluate("location.hash = '#v3/many%2F011500'")
    expect(node(page, "many/011500")).to_be_in_viewport()
    assert view.get_by_role("treeitem").count() < 100
    assert len(read) < 45


def test_revoking_a_lease_deletes_all_its_keys(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    lease = call_v3(server, "lease/grant", {"TTL": 600})["ID"]
    for key in (b"leased/a", b"leased/b"):
        put_v3(server, key, b"x", lease=lease)
    view = open_v3(page, "leased/a")
    expect(view.locator(".lease")).to_contain_text(re.compile(r"left of 10 min"))
    page.get_by_role("tab", name="Locks").click()
    page.get_by_role("table", name="Leases").get_by_role("link", name="leased/b").click()
    expect(view.locator("h2.path")).to_have_text("leased/b")
    edit(view, "y")
    view.get_by_role("button", name="Save", exact=True).click()
    expect(view.locator(".message")).to_contain_text("Saved")
    call_v3(server, "lease/revoke", {"ID": lease})
    expect(view.locator(".conflict")).to_contain_text("was deleted")
    expect(node(page, "leased/a")).to_have_count(0)


def test_a_ttl_is_set_on_a_new_key_and_removed(cluster: Cluster, page: Page) -> None:
    view = open_v3(page, "none")
    page.keyboard.press("n")
    page.get_by_label("Key", exact=True).fill("brief")
    page.get_by_label("TTL, seconds").last.fill("6000")
    page.get_by_role("button", name="Create").click()
    expect(view.get_by_role("timer")).to_contain_text(re.compile(r"in 1 h \d+ min"))
    edit(view, "with an empty TTL field")
    view.get_by_role("button", name="Save", exact=True).click()
    expect(view.locator(".card > .message")).to_contain_text("Saved")
    assert "lease" in call_v3(cluster.servers[0], "kv/range", {"key": b"brief"})["kvs"][0]
    view.get_by_role("button", name="Edit", exact=True).click()
    view.get_by_label("TTL, seconds").fill("0")
    view.get_by_role("button", name="Save", exact=True).click()
    expect(view.get_by_role("timer")).to_have_text("never")
    [found] = call_v3(cluster.servers[0], "kv/range", {"key": b"brief"})["kvs"]
    assert "lease" not in found


@pytest.fixture
def v3_auth(cluster: Cluster) -> Iterator[None]:
    """Enables v3 auth. root's password is "secret"; ann's is "x", and ann may use only app/."""
    server = cluster.leader()
    for key in (b"app/a", b"apple", b"secret"):
        put_v3(server, key, b"1")
    for name, body in (
        ("user/add", {"name": "root", "password": "secret"}),
        ("role/add", {"name": "root"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("user/add", {"name": "ann", "password": "x"}),
        ("role/add", {"name": "app"}),
        ("user/grant", {"user": "ann", "role": "app"}),
        (
            "role/grant",
            {"name": "app", "perm": {"permType": 2, "key": b"app/", "range_end": b"app0"}},
        ),
        ("enable", {}),
    ):
        call_v3(server, f"auth/{name}", body)
    yield
    root = {"name": "root", "password": "secret"}
    token = call_v3(server, "auth/authenticate", root)["token"]
    call_v3(server, "auth/disable", {}, token)
    for name, body in (
        ("user/delete", {"name": "ann"}),
        ("user/delete", {"name": "root"}),
        ("role/delete", {"role": "app"}),
        ("role/delete", {"role": "root"}),
    ):
        call_v3(server, f"auth/{name}", body)


@pytest.mark.usefixtures("v3_auth")
def test_a_user_with_partial_access_browses_the_readable_range(page: Page) -> None:
    page.get_by_role("button", name="Sign in").click()
    dialog = page.get_by_role("dialog")
    page.get_by_label("User").fill("ann")
    page.get_by_label("Password").fill("wrong")
    dialog.get_by_role("button", name="Sign in").click()
    expect(dialog.get_by_role("alert")).to_have_text("Wrong name or password")
    page.get_by_label("Password").fill("x")
    dialog.get_by_role("button", name="Sign in").click()
    expect(dialog).to_have_count(0)
    view = open_v3(page, "app/a")
    view.get_by_label("Search keys").fill("")
    expect(view.get_by_role("status").filter(has_text="only some of the keys")).to_be_visible()
    expect(view.get_by_role("treeitem").locator(".name")).to_have_text(["app/", "a"])
    edit(view, "2")
    view.get_by_role("button", name="Save", exact=True).click()
    expect(view.locator(".message")).to_contain_text("Saved")
    expect(view.get_by_role("list", name="History").get_by_role("listitem")).to_have_count(2)
    page.get_by_role("tab", name="Storage").click()
    expect(page.get_by_text("Only the keys that you may read are counted.")).to_be_visible()
    expect(records(page, "Largest keys")).to_have_text([re.compile("^app/a")])
    page.get_by_role("tab", name="Traffic").click()
    expect(page.locator("#view-traffic")).to_contain_text("Only your own v3 requests are shown")
    expect(records(page, "Clients").filter(has_text="v3").locator("b")).to_have_text(["ann"])


def test_the_watch_fails_over_when_the_serving_member_dies(
    cluster: Cluster, browser: Browser
) -> None:
    served = cluster.servers[0]
    with open_page(browser, served.endpoint.client_url) as page:
        put_v3(served, b"going/a", b"1")
        field = open_v3(page, "going/a").get_by_label("Value", exact=True)
        expect(field).to_have_value("1")
        served.kill()
        try:
            put_v3(cluster.leader(), b"going/a", b"2")
            expect(field).to_have_value("2")
        finally:
            served.restart()


def test_without_v2_the_page_shows_the_keys_of_v3(browser: Browser) -> None:
    with Server("vard", extra_flags=["--enable-v2=false"]) as server:
        server.spawn()
        while server.alive and "ready to serve" not in server.log():
            time.sleep(0.01)
        put_v3(server, b"only", b"x")
        with open_page(browser, server.endpoint.client_url) as page:
            page.keyboard.press("2")
            node(page, "only").click()
            expect(page.locator("#keys-v3 h2.path")).to_have_text("only")
            expect(page.get_by_role("button", name="v2", exact=True)).to_have_count(0)
            page.keyboard.press("3")
            expect(page.locator("#view-events .problem")).to_be_hidden()


def test_without_v2_root_of_v3_adds_and_removes_a_member(browser: Browser) -> None:
    settings = {"enable_v2": False, "bcrypt_cost": 4, "strict_reconfig_check": False}
    # The page's health check makes both members render their metrics, in one process. On a busy
    # machine that outlasts the default election timeout, and the election would fail the login.
    with embed.Cluster(2, election_timeout=5000, **settings) as members, embed.Server() as absent:
        absent.stop()
        enable_v3_auth(members.leader)
        with open_page(browser, members.leader.endpoint) as page:
            dialog = page.get_by_role("dialog")
            rows = page.locator(".members tbody tr")
            page.get_by_role("button", name="Add member").click()
            dialog.get_by_label("Peer URLs").fill(absent.config.listen_peer_urls[0])
            dialog.get_by_role("button", name="Add member").click()
            dialog.get_by_label("Password").fill("root")
            dialog.get_by_role("button", name="Sign in").click()
            expect(rows).to_have_count(3)

            rows.filter(has_not_text="node").get_by_role("button", name="Remove").click()
            dialog.get_by_role("button", name="Remove").click()
            expect(rows).to_have_count(2)


def test_v3_events_are_listed_and_link_to_their_keys(cluster: Cluster, page: Page) -> None:
    open_events(page)
    event = page.locator(".events tbody tr").filter(has_text="v3 put").first
    put_v3(cluster.servers[0], b"streamed/\xff", b"live")
    expect(event).to_contain_text("live")
    event.get_by_role("link", name="streamed/\\xff").click()
    view = page.locator("#keys-v3")
    expect(view.locator("h2.path")).to_have_text("streamed/\\xff")
    expect(view.get_by_label("Value", exact=True)).to_have_value("live")


@pytest.mark.usefixtures("v3_auth")
def test_with_only_v3_auth_its_root_can_move_the_leader(cluster: Cluster, page: Page) -> None:
    to = cluster.followers()[0].endpoint.name
    page.get_by_role("button", name=f"Make leader: {to}").click()
    page.get_by_role("button", name="Move leader").click()
    page.get_by_label("Password").fill("secret")
    page.get_by_role("dialog").get_by_role("button", name="Sign in").click()
    expect(row(page, to).locator(".state")).to_have_text("Leader")
