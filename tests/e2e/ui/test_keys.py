"""The Keys and Events views for v2 while other clients write."""

import json
import re

import pytest
from playwright.sync_api import Page, expect

from tests.e2e.ui.steps import edit, fill, node, open_events, open_key, put, value, writing
from tests.harness.servers.cluster import Cluster

RECORD_TEXTS = """(element) => {
    window.texts = [];
    new MutationObserver(() => window.texts.push(element.textContent))
        .observe(element, { childList: true, characterData: true, subtree: true });
}"""

# This holds back the response to the page's next write, until `window.release()` is called.
DELAY_NEXT_WRITE = """() => {
    const original = window.fetch;
    const released = new Promise((resolve) => { window.release = resolve; });
    window.fetch = async (url, options) => {
        const response = await original(url, options);
        if (options?.method === "PUT") await released;
        return response;
    };
}"""


@pytest.fixture(scope="module")
def many_keys(cluster: Cluster) -> None:
    """Fills /many with 3000 keys, once for all tests that need a large directory."""
    fill(cluster.leader(), 3000)


def test_a_conflict_is_shown_and_nothing_is_lost(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    put(server, "/conflict", "first")
    field = open_key(page, "/conflict")
    expect(field).to_have_value("first")
    edit(page, "mine")
    put(server, "/conflict", "theirs")
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_label("Difference")).to_have_text(re.compile(r"^\s*- theirs\s+\+ mine\s*$"))
    expect(field).to_have_value("mine")
    assert value(server, "/conflict") == "theirs"
    page.get_by_role("button", name="Overwrite with mine").click()
    expect(page.locator(".message")).to_contain_text("Saved")
    assert value(server, "/conflict") == "mine"


def test_a_conflict_offers_no_choice_while_a_write_is_pending(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    put(server, "/pending", "first")
    expect(open_key(page, "/pending")).to_have_value("first")
    edit(page, "mine")
    put(server, "/pending", "theirs")
    overwrite = page.get_by_role("button", name="Overwrite with mine")
    expect(overwrite).to_be_enabled()
    page.evaluate(DELAY_NEXT_WRITE)
    page.get_by_role("button", name="Save", exact=True).click()
    expect(overwrite).to_be_disabled()
    expect(page.get_by_role("button", name="Use their value")).to_be_disabled()
    expect(page.get_by_role("button", name="Cancel")).to_be_disabled()
    page.evaluate("window.release()")
    overwrite.click()
    expect(page.locator(".message")).to_contain_text("Saved")
    assert value(server, "/pending") == "mine"


def test_a_change_that_arrives_during_a_write_is_shown(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    put(server, "/overtaken", "first")
    field = open_key(page, "/overtaken")
    expect(field).to_have_value("first")
    edit(page, "mine")
    page.evaluate(DELAY_NEXT_WRITE)
    page.get_by_role("button", name="Save", exact=True).click()
    expect(node(page, "overtaken")).to_contain_text("mine")
    put(server, "/overtaken", "later")
    expect(node(page, "overtaken")).to_contain_text("later")
    page.evaluate("window.release()")
    expect(field).to_have_value("later")


def test_an_edit_survives_the_deletion_of_its_key(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    put(server, "/fleeting", "1")
    open_key(page, "/fleeting")
    field = edit(page, "2")
    with server.connect() as connection:
        connection.request("DELETE", "/v2/keys/fleeting")
    expect(page.locator(".conflict")).to_contain_text("was deleted")
    expect(field).to_have_value("2")
    page.get_by_role("button", name="Create it again").click()
    expect(page.locator(".message")).to_contain_text("Saved")
    assert value(server, "/fleeting") == "2"


def test_changes_by_other_clients_appear_live(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[1]
    put(server, "/live/a", "before")
    field = open_key(page, "/live/a")
    expect(field).to_have_value("before")
    put(server, "/live/a", "after")
    put(server, "/live/b", "new")
    expect(field).to_have_value("after")
    expect(node(page, "b")).to_contain_text("new")
    with server.connect() as connection:
        connection.request("DELETE", "/v2/keys/live/b")
    expect(node(page, "b")).to_have_count(0)


def test_no_click_is_lost_while_others_write(cluster: Cluster, page: Page) -> None:
    for name in ("one", "other", *(f"z{number}" for number in range(10))):
        put(cluster.servers[0], f"/pressed/{name}", "")
    open_key(page, "/pressed/one")
    with writing(cluster.servers[1], [f"/pressed/z{number}" for number in range(10)]):
        expect(node(page, "z1")).to_contain_text("5")
        for name in ("other", "one") * 5:
            node(page, name).hover(position={"x": 40, "y": 10})
            page.mouse.down()
            page.wait_for_timeout(100)  # hold the button while rows are redrawn
            page.mouse.up()
            expect(page.locator("h2.path")).to_have_text(f"/pressed/{name}")


def test_cancelling_in_a_conflict_shows_the_stored_value(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/given-up", "first")
    field = open_key(page, "/given-up")
    expect(field).to_have_value("first")
    edit(page, "mine")
    put(cluster.servers[0], "/given-up", "theirs")
    expect(page.locator(".conflict")).to_be_visible()
    page.get_by_role("button", name="Cancel").click()
    expect(field).to_have_value("theirs")
    expect(page.locator(".conflict")).to_be_hidden()


def test_a_ttl_counts_down_until_the_key_expires(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/short", "x")
    open_key(page, "/short")
    page.get_by_role("timer").evaluate(RECORD_TEXTS)
    put(cluster.servers[0], "/short", "y", "ttl=5")
    expect(page.locator(".conflict")).to_contain_text("expired")
    expect(node(page, "short")).to_have_count(0)
    left = re.findall(r"in (\d+) s", "\n".join(page.evaluate("window.texts")))
    assert len(set(left)) > 1
    assert left == sorted(left, reverse=True)


def test_saving_keeps_the_ttl(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/leased", "x", "ttl=600")
    open_key(page, "/leased")
    edit(page, "y")
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.locator(".message")).to_contain_text("Saved")
    with cluster.servers[0].connect() as connection:
        saved = json.loads(connection.request("GET", "/v2/keys/leased?quorum=true").body)["node"]
    assert saved["value"] == "y"
    assert 500 < saved["ttl"] <= 600


@pytest.mark.ci
def test_keys_are_created_and_deleted(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    page.keyboard.press("n")
    page.get_by_label("Key", exact=True).fill("/made/by hand?&#")
    page.get_by_role("dialog").get_by_label("Value").fill("two\nlines")
    page.get_by_role("button", name="Create").click()
    expect(page.locator("h2.path")).to_have_text("/made/by hand?&#")
    assert value(server, "/made/by hand?&#") == "two\nlines"
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    expect(page.locator(".message")).to_have_text("Deleted.")
    expect(node(page, "by hand?&#")).to_have_count(0)
    assert value(server, "/made/by hand?&#") is None


def test_a_new_key_overwrites_nothing(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/there", "x")
    page.keyboard.press("n")
    page.get_by_label("Key", exact=True).fill("/there")
    page.get_by_role("button", name="Create").click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("already exists")
    assert value(cluster.servers[0], "/there") == "x"


def test_a_key_is_edited_with_the_keyboard_alone(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/_alone", "")  # a hidden key must not add a row
    put(cluster.servers[0], "/00/key", "old")
    page.keyboard.press("2")
    expect(node(page, "00")).to_be_visible()
    page.get_by_role("tree").press("Home")
    for key in ("ArrowRight", "ArrowDown", "Enter"):
        page.keyboard.press(key)
        expect(node(page, "key")).to_be_visible()
    expect(page.get_by_role("button", name="Edit", exact=True)).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.get_by_label("Value", exact=True)).to_be_focused()
    page.keyboard.press("Control+a")
    page.keyboard.type("new")
    page.keyboard.press("Control+Enter")
    expect(page.locator(".message")).to_contain_text("Saved")
    assert value(cluster.servers[0], "/00/key") == "new"


@pytest.mark.ci
def test_markup_in_keys_and_values_stays_text(cluster: Cluster, page: Page) -> None:
    attack = "<img src=x onerror=window.hacked=1><script>window.hacked=1</script>"
    open_events(page)
    put(cluster.servers[0], f"/xss/{attack.replace('/', '')}", attack)
    put(cluster.servers[0], "/xss/later", attack)
    expect(page.locator(".events")).to_contain_text(attack)
    page.keyboard.press("2")
    page.get_by_label("Search keys").fill("/xss")
    page.keyboard.press("Enter")
    expect(page.get_by_role("treeitem").filter(has_text="onerror").first).to_be_visible()
    expect(open_key(page, "/xss/later")).to_have_value(attack)
    assert page.evaluate("window.hacked") is None
    assert page.locator("img[onerror], main script").count() == 0


@pytest.mark.usefixtures("many_keys")
def test_a_directory_with_thousands_of_keys_stays_usable(page: Page) -> None:
    page.keyboard.press("2")
    node(page, "many").click()
    expect(node(page, "key0000")).to_be_visible()
    tree = page.get_by_role("tree")
    while not node(page, "key2999").count():
        tree.press("End")
    assert page.get_by_role("treeitem").count() < 100
    page.keyboard.press("/")
    page.keyboard.type("key17")
    expect(node(page, "/many/key1799")).to_have_count(0)
    expect(page.get_by_role("status").filter(has_text="100 found")).to_be_visible()
    expect(node(page, "/many/key1700")).to_be_visible()


@pytest.mark.usefixtures("many_keys")
def test_a_link_scrolls_to_its_key(cluster: Cluster, page: Page) -> None:
    open_events(page)
    put(cluster.servers[0], "/many/key2500", "linked")
    page.get_by_role("link", name="/many/key2500").first.click()
    expect(page.get_by_label("Value", exact=True)).to_have_value("linked")
    expect(node(page, "key2500")).to_be_in_viewport()


def test_events_during_a_directory_load_are_applied_in_order(page: Page) -> None:
    keys = page.evaluate("""async () => {
        const { V2Keys } = await import("/ui/v2.js");
        const event = (action, key, modifiedIndex) =>
            ({ action, node: { key, value: "", modifiedIndex } });
        let respond;
        const request = () => new Promise((resolve) => { respond = resolve; });
        const { tree } = new V2Keys({ request });
        const loaded = tree.load("/");
        tree.apply(event("set", "/z", 11));
        tree.apply(event("delete", "/b", 12));
        const nodes = ["/a", "/b", "/c"].map((key) => ({ key, value: "", modifiedIndex: 5 }));
        respond({ ok: true, value: { index: 10, count: 3, more: false, node: null, nodes } });
        await loaded;
        tree.apply(event("set", "/aa", 13));
        return tree.rows().map((row) => row.key);
    }""")
    assert keys == ["/a", "/aa", "/c", "/z"]


def test_events_can_be_filtered_and_paused(cluster: Cluster, page: Page) -> None:
    page.keyboard.press("3")
    events = page.locator(".events tbody tr")
    expect(page.get_by_role("status").filter(has_text="0 events")).to_be_visible()
    put(cluster.servers[0], "/stream/a", "1")
    put(cluster.servers[0], "/other", "1")
    expect(page.get_by_role("status").filter(has_text="2 events")).to_be_visible()
    page.get_by_label("Filter events").fill("stream")
    expect(events).to_have_count(1)
    page.get_by_role("button", name="Pause").click()
    put(cluster.servers[0], "/stream/b", "1")
    expect(page.get_by_role("status").filter(has_text="paused, 1 new")).to_be_visible()
    expect(events).to_have_count(1)
    page.keyboard.press("p")
    expect(events).to_have_count(2)


def test_the_event_filter_does_not_affect_the_keys_view(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/hosts/a", "1")
    field = open_key(page, "/hosts/a")
    open_events(page)
    page.get_by_label("Below this key").fill("/hosts/b")
    put(cluster.servers[0], "/hosts/a", "2")
    put(cluster.servers[0], "/hosts/b", "2")
    expect(page.locator(".events tbody tr")).to_have_count(1)
    page.keyboard.press("Escape")
    page.keyboard.press("2")
    expect(field).to_have_value("2")
    expect(node(page, "b")).to_be_visible()
