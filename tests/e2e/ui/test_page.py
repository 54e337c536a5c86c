"""The Cluster view, sign-in and failover with three real members."""

import functools
import json
import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.e2e.ui.steps import edit, node, open_key, open_v3, put, put_v3, row, tile, value
from tests.harness.clients.browser import expect_healthy, failed_checks, open_page
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.membership import dynamic_cluster
from tests.harness.waiting import wait_until


@pytest.mark.ci
def test_the_members_and_the_leader_are_shown(cluster: Cluster, page: Page) -> None:
    leader = cluster.leader().endpoint
    expect_healthy(page)
    expect(row(page, leader.name).locator(".state")).to_have_text("Leader")
    for server in cluster.followers():
        expect(row(page, server.endpoint.name).locator(".state")).to_have_text("Follower")
        expect(row(page, server.endpoint.name)).to_contain_text(re.compile(r"\d+ ms"))
    expect(page.locator(".log li").first).to_contain_text(f"{leader.name} leads term")


ADD_TRANSFERS_TO_STATUS = """() => {
    const original = window.fetch;
    window.fetch = async (url, options) => {
        const response = await original(url, options);
        if (!response.ok || !String(url).includes("/ui/status")) return response;
        const status = await response.json();
        for (const id in status.progress) status.snapshots[id] = { sent: 3, expected: 8 };
        return Response.json(status);
    };
}"""


def test_the_progress_of_a_snapshot_is_shown(cluster: Cluster, page: Page) -> None:
    page.evaluate(ADD_TRANSFERS_TO_STATUS)
    state = row(page, cluster.followers()[0].endpoint.name).locator(".state")
    expect(state).to_have_text("receiving a snapshot: 37%")


def test_charts_and_tiles_reflect_the_load_of_both_apis(cluster: Cluster, page: Page) -> None:
    chart = page.get_by_role("img", name=re.compile("v2 requests per second"))
    expect(chart).to_have_attribute("aria-label", re.compile(r"PUT \d"))

    def chart_matches(name: str, pattern: str) -> bool:
        """Writes again before each check, because a label shows only the latest sample."""
        for number in range(10):
            put(cluster.servers[0], "/load", str(number))
            put_v3(cluster.servers[0], b"load", b"%d" % number)
        label = page.get_by_role("img", name=re.compile(name)).get_attribute("aria-label")
        return re.search(pattern, label or "") is not None

    for name, pattern in (
        ("v2 requests per second", r"PUT [1-9]"),
        ("v3 requests per second", r"Put [1-9]"),
        ("v2 request time", r"n1 p99 [\d.]+ m?s"),
        ("v3 request time", r"n1 p99 [\d.]+ m?s"),
    ):
        wait_until(functools.partial(chart_matches, name, pattern), f"the load in {name}")
    for name in ("v2 data", "v3 data", "v3 keys"):
        expect(tile(page, name)).to_have_text(re.compile("^[1-9]"))


def test_the_leader_can_be_moved(browser: Browser) -> None:
    # A long election timeout keeps a busy machine from aborting the transfer or electing another.
    with running_cluster("vard", 3, ["--election-timeout=5000"]) as cluster:
        to = cluster.followers()[0].endpoint
        with open_page(browser, to.client_url) as page:
            page.get_by_role("button", name=f"Make leader: {to.name}").click()
            page.get_by_role("button", name="Move leader").click()
            expect(row(page, to.name).locator(".state")).to_have_text("Leader")
        assert cluster.leader().endpoint == to


def test_a_member_that_joins_later_is_polled_without_a_reload(browser: Browser) -> None:
    with (
        dynamic_cluster() as cluster,
        open_page(browser, cluster.bootstrap().endpoint.client_url) as page,
    ):
        expect(row(page, "n1").locator(".state")).to_have_text("Leader")
        cluster.join("n2")
        expect(row(page, "n2").locator(".state")).to_have_text(re.compile("Follower|Leader"))
        expect(row(page, "n2")).to_contain_text(re.compile(r"\d+ ms"))


def test_removing_a_member_asks_for_confirmation_and_explains_the_quorum(
    cluster: Cluster, page: Page
) -> None:
    dialog = page.get_by_role("dialog")

    def dialog_text() -> str:
        """Returns the dialog's text, which depends on the members that responded recently."""
        page.get_by_role("button", name="Remove n2").click()
        text = dialog.inner_text()
        dialog.get_by_role("button", name="Cancel").click()
        return text

    explanation = "Of 2 members, 2 must be up. With 2 up, no more may fail."
    wait_until(lambda: explanation in dialog_text(), explanation)
    expect(dialog).to_have_count(0)
    expect(row(page, "n2").locator(".state")).not_to_have_text("no response")


@pytest.fixture
def v2_auth(cluster: Cluster) -> Iterator[None]:
    """Enables v2 auth. root's password is "secret"; ann's is "x", and ann may read only /app/*."""

    def administrate(method: str, path: str, body: object = None) -> None:
        headers = {"Authorization": "Basic cm9vdDpzZWNyZXQ="}
        with cluster.leader().connect() as connection:
            data = None if body is None else json.dumps(body).encode()
            assert connection.request(method, f"/v2/auth/{path}", headers, data).status < 300

    administrate("PUT", "users/root", {"user": "root", "password": "secret"})
    read = {"kv": {"read": ["/app/*"]}}
    administrate("PUT", "roles/app", {"role": "app", "permissions": read})
    administrate("PUT", "users/ann", {"user": "ann", "password": "x", "roles": ["app"]})
    administrate("PUT", "enable")
    everything = {"kv": {"read": ["/*"], "write": ["/*"]}}
    administrate("PUT", "roles/guest", {"role": "guest", "revoke": everything})
    try:
        yield
    finally:
        administrate("PUT", "roles/guest", {"role": "guest", "grant": everything})
        administrate("DELETE", "enable")
        administrate("DELETE", "users/ann")
        administrate("DELETE", "roles/app")


@pytest.mark.usefixtures("v2_auth")
def test_with_auth_on_the_leader_moves_for_root_only(cluster: Cluster, page: Page) -> None:
    expect(page.get_by_role("button", name="Sign in")).to_be_visible()
    to = cluster.followers()[0].endpoint.name
    page.get_by_role("button", name=f"Make leader: {to}").click()
    page.get_by_role("button", name="Move leader").click()
    dialog = page.get_by_role("dialog")
    page.get_by_label("Password").fill("wrong")
    dialog.get_by_role("button", name="Sign in").click()
    expect(dialog.get_by_role("alert")).to_have_text("Wrong name or password")
    page.get_by_label("Password").fill("secret")
    dialog.get_by_role("button", name="Sign in").click()
    expect(row(page, to).locator(".state")).to_have_text("Leader")


def test_a_user_with_partial_access_browses_the_readable_keys(
    cluster: Cluster, page: Page, request: pytest.FixtureRequest
) -> None:
    put(cluster.servers[0], "/app/key", "seen")
    request.getfixturevalue("v2_auth")
    page.get_by_role("button", name="Sign in").click()
    page.get_by_label("User").fill("ann")
    page.get_by_label("Password").fill("x")
    page.get_by_role("dialog").get_by_role("button", name="Sign in").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    page.keyboard.press("2")
    expect(page.get_by_role("treeitem")).to_have_count(1)
    node(page, "app").click()
    node(page, "key").click()
    expect(page.get_by_label("Value", exact=True)).to_have_value("seen")


def test_the_keyboard_shortcuts_are_listed(page: Page) -> None:
    page.keyboard.press("?")
    expect(page.get_by_role("dialog")).to_contain_text("Save the value")
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    page.keyboard.press("3")
    expect(page.get_by_role("tab", name="Events")).to_have_attribute("aria-selected", "true")


def test_a_phone_needs_no_sideways_scrolling(cluster: Cluster, browser: Browser) -> None:
    long = "/" + "a-rather-long-name-without-spaces" * 4
    put(cluster.servers[0], long, "y" * 400)
    size = {"width": 360, "height": 740}
    url = cluster.servers[0].endpoint.client_url
    with open_page(browser, url, viewport=size, has_touch=True, is_mobile=True) as page:
        expect_healthy(page)
        open_key(page, long)
        put(cluster.servers[0], long, "z" * 400)
        for view in ("Cluster", "Keys", "Events", "Traffic", "Storage", "Locks"):
            page.get_by_role("tab", name=view).click()
            expect(page.locator(f"#view-{view.lower()}")).to_be_visible()
            assert page.evaluate("document.documentElement.scrollWidth") <= 360, view
        put_v3(cluster.servers[0], long.encode(), b"z" * 400)
        history = open_v3(page, long).get_by_role("list", name="History")
        history.get_by_role("listitem").last.click()
        expect(page.get_by_role("button", name="Restore this value")).to_be_visible()
        assert page.evaluate("document.documentElement.scrollWidth") <= 360


@pytest.mark.parametrize(("scheme", "dark"), [("light", False), ("dark", True)])
def test_colours_follow_the_system_and_the_switch(
    cluster: Cluster, browser: Browser, scheme: str, dark: bool
) -> None:
    brightness = "getComputedStyle(document.body).backgroundColor.match(/\\d+/g).map(Number)[0]"
    with open_page(browser, cluster.servers[0].endpoint.client_url, color_scheme=scheme) as page:
        assert (page.evaluate(brightness) < 128) is dark
        switch = page.get_by_role("button", name=re.compile("Colours"))
        switch.click()
        assert page.evaluate(brightness) > 128
        switch.click()
        assert page.evaluate(brightness) < 128


def test_the_ui_fails_over_when_the_leader_that_served_it_is_killed(
    cluster: Cluster, browser: Browser
) -> None:
    leader = cluster.leader()
    put(leader, "/survivor", "before")
    with open_page(browser, leader.endpoint.client_url) as page:
        expect_healthy(page)
        open_key(page, "/survivor")
        edit(page, "after")
        leader.kill()
        new = cluster.leader().endpoint.name
        expect(failed_checks(page).filter(has_text="health")).to_have_count(1)
        expect(page.locator(".notice.warn")).to_contain_text("which served this page")
        page.get_by_role("button", name="Save", exact=True).click()
        expect(page.locator(".message")).to_contain_text("Saved")
        put(cluster.leader(), "/after/it", "x")
        expect(node(page, "after")).to_be_visible()
        page.get_by_role("tab", name="Cluster").click()
        expect(row(page, new).locator(".state")).to_have_text("Leader")
        expect(row(page, leader.endpoint.name).locator(".state")).to_contain_text("no response")
        expect(page.locator(".log li").first).to_contain_text(f"{new} leads term")
        leader.restart()
        expect_healthy(page)
        expect(page.locator(".notice.warn")).to_have_count(0)
    assert value(leader, "/survivor") == "after"


def test_the_ui_fails_over_when_a_member_hangs(cluster: Cluster, browser: Browser) -> None:
    served, *others = cluster.servers
    with open_page(browser, served.endpoint.client_url) as page:
        expect_healthy(page)
        served.pause()
        try:
            expect(failed_checks(page).filter(has_text="health")).to_have_count(1)
            put(others[0], "/hang", "x")
            page.get_by_role("tab", name="Events").click()
            expect(page.locator(".events")).to_contain_text("/hang")
        finally:
            served.resume()
        expect_healthy(page)


LEADERS_WHILE_POLLS_ARE_LATE = """async () => {
    const cluster = new (await import("/ui/cluster.js")).Cluster();
    cluster.start();
    while (!cluster.leader || cluster.respondingMembers.length < 3)
        await new Promise((resolve) => cluster.addEventListener("change", resolve, { once: true }));
    return ["missedAt", "lostAt"].map((field) => {
        for (const member of cluster.list) member[field] = Date.now();
        return cluster.leader !== null;
    });
}"""


def test_late_responses_from_all_members_do_not_mean_that_there_is_no_leader(page: Page) -> None:
    assert page.evaluate(LEADERS_WHILE_POLLS_ARE_LATE) == [True, False]


def test_the_loss_of_quorum_is_shown(cluster: Cluster, browser: Browser) -> None:
    first = cluster.leader()
    others = cluster.followers()
    with open_page(browser, first.endpoint.client_url) as page:
        expect_healthy(page)
        put(first, "/readable", "still")
        for server in others:
            server.kill()
        expect(page.locator("#state")).to_have_text("no leader")
        expect(page.locator(".findings")).to_contain_text("nothing can be written")
        expect(page.locator(".log li").first).to_contain_text("No leader for")
        expect(open_key(page, "/readable")).to_have_value("still")
        expect(page.locator("#view-keys")).to_contain_text("the data shown may be stale")
        for server in others:
            server.spawn()
        expect_healthy(page)
