"""The tree of v3's keys."""

import random

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.steps import fill_v3, node, put_v3, value_v3
from tests.harness.clients.browser import open_page
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import v3

# This opens every folder of the page's kind of tree, and keeps it current from a watch.
OPEN_TREE = """async () => {
    const [{ Cluster }, { V3Keys }] = [await import("/ui/cluster.js"), await import("/ui/v3.js")];
    const cluster = new Cluster();
    await cluster.start();
    const api = new V3Keys(cluster);
    api.feed.addEventListener("events", ({ detail }) => detail.forEach((it) => api.tree.apply(it)));
    await api.begin();
    // Small pages make every way for a range to end occur with few keys.
    const page = api.tree.source.page.bind(api.tree.source);
    api.tree.source.page = (folder, start) => page(folder, start, 3);
    await api.tree.reload();
    window.allRows = async () => {
        const isUnread = ({ kind, key }) =>
            kind === "more" || (kind === "dir" && !api.tree.isOpen(key));
        for (let row; (row = api.tree.rows().find(isUnread)); ) await api.tree.load(row.key);
        return api.tree.rows().map(({ key, node }) => [key, node.count ?? null]);
    };
}"""


@pytest.fixture
def server():
    with start_server("vard") as running:
        yield running


def expected_rows(keys):
    """Returns each folder with its number of keys, followed by its entries."""
    folders = {key[: at + 1] for key in keys for at, byte in enumerate(key) if byte == ord("/")}
    rows = [(folder, 0, sum(key.startswith(folder) for key in keys)) for folder in folders]
    rows += [(key, 1, None) for key in keys]
    return [[key.decode("latin-1"), count] for key, _, count in sorted(rows)]


@pytest.mark.ci
def test_the_tree_matches_random_keys_and_follows_their_changes(server, browser):
    rng = random.Random(1)

    def random_key():
        # "." and "0" are the neighbours of the slash, and the last two bytes are the extremes.
        return bytes(rng.choices(b"///.0\x00\xff", k=rng.randint(1, 4)))

    with (
        v3.Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client,
        open_page(browser, server.endpoint.client_url) as page,
    ):
        page.evaluate(OPEN_TREE)
        for step in range(6):
            for _ in range(25):
                client.put(random_key(), "")
            client.delete(random_key()[:2], prefix=True)
            client.put(random_key(), "")
            wanted = expected_rows([kv.key for kv in client.range(b"")])
            if step == 3:
                page.evaluate(OPEN_TREE)
            wait_until(lambda wanted=wanted: page.evaluate("allRows()") == wanted)


def test_large_folders_are_counted_without_reading_their_keys(server, browser):
    for name in (b"pods", b"secrets"):
        fill_v3(server, b"/registry/%b/" % name, 3000)
    put_v3(server, b"/registry/pods", b"also a key")
    with open_page(browser, server.endpoint.client_url, "/ui#v3") as page:
        expect(node(page, "registry/")).to_contain_text("6,001")
        responses = []
        page.on("response", lambda it: responses.append(it) if "kv/range" in it.url else None)
        node(page, "registry/").click()
        expect(page.get_by_role("treeitem")).to_have_text(
            ["/6,001", "registry/6,001", "podsversion 1", "pods/3,000", "secrets/3,000"]
        )
        expect(page.locator("#keys-v3 .directory tbody tr")).to_contain_text(
            ["podsalso a key", "pods/3,000 keys", "secrets/3,000 keys"]
        )
        assert sum(len(it.json().get("kvs", ())) for it in responses) < 1000


def test_a_folder_is_not_deleted_with_keys_that_the_user_was_not_told_of(server, browser):
    for key in (b"app", b"app/a", b"app/b/c", b"app0"):
        put_v3(server, key, b"1")
    with open_page(browser, server.endpoint.client_url, "/ui#folder/app%2F") as page:
        message = page.locator("#keys-v3 .message")
        page.get_by_role("button", name="Delete folder").click()
        confirmation = page.get_by_role("button", name="Delete 2 keys")
        expect(confirmation).to_be_visible()
        put_v3(server, b"app/late", b"1")
        confirmation.click()
        expect(message).to_have_text("Not deleted: another client has added keys.")
        assert value_v3(server, b"app/a") == b"1"
        page.get_by_role("button", name="Delete folder").click()
        page.get_by_role("button", name="Delete 3 keys").click()
        expect(message).to_have_text("Deleted 3 keys. Undo")
        expect(page.get_by_role("treeitem").locator(".name")).to_have_text(["app", "app0"])


def test_a_search_stops_after_200_matches_and_says_so(server, browser):
    fill_v3(server, b"many/", 201)
    with open_page(browser, server.endpoint.client_url, "/ui#v3") as page:
        view = page.locator("#keys-v3")
        view.get_by_label("Search keys").fill("any")
        view.get_by_label("anywhere in the key").check()
        expect(view).to_contain_text("200 found, and there may be more")
