"""Every action of the web UI keeps the bytes of awkward keys and values, in both APIs."""

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.keys_view import KeysView
from tests.e2e.ui.steps import edit, finish_import, start_import, write_dump
from tests.harness.clients.browser import open_page
from tests.harness.samples.awkward import AWKWARD, Store
from tests.harness.servers.processes import start_server


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as running:
        yield running


@pytest.fixture
def page(server, browser):
    with open_page(browser, server.endpoint.client_url) as opened:
        yield opened


@pytest.mark.parametrize("api", [pytest.param(2, marks=pytest.mark.ci), 3])
def test_actions_on_a_directory_keep_every_byte(server, page, tmp_path, api):
    store, view = Store(server, api), KeysView(page, api)
    store.fill(b"/all")
    view.open_directory("/all")
    exported = view.export(tmp_path / "all.json")
    assert exported == {b"/all/" + name: value for name, value in AWKWARD.items()}
    finish_import(start_import(page, tmp_path / "all.json", "/imported"))
    assert store.below(b"/imported") == AWKWARD

    then = store.revision()
    for name in AWKWARD:
        store.put(b"/all/" + name, b"overwritten")
    store.put(b"/all/new\xff", b"")
    view.press("Point in time")
    view.dialog.get_by_label("Time, index or revision").fill(str(then))
    view.dialog.get_by_role("button", name="Show").click()
    view.submit("Restore everything")
    assert store.below(b"/all") == AWKWARD

    view.press("Delete directory" if api == 2 else "Delete folder")
    view.submit("Delete")
    expect(view.message).to_contain_text("Deleted")
    assert store.below(b"/all") == {}
    view.press("Undo")
    view.submit("Restore everything")
    assert store.below(b"/all") == AWKWARD

    view.transfer("Copy", "/all", "/duplicate")
    view.transfer("Rename", "/duplicate", "/moved")
    found = [store.below(name) for name in (b"/all", b"/duplicate", b"/moved")]
    assert found == [AWKWARD, {}, AWKWARD]


@pytest.mark.parametrize("api", [2, 3])
def test_actions_on_a_key_keep_every_byte(server, page, api):
    store, view = Store(server, api), KeysView(page, api)
    view.open_directory("/made")
    for name, value in AWKWARD.items():

        def stored(directory, name=name):
            return store.below(directory).get(name)

        view.create(b"/made/" + name, value)
        assert stored(b"/made") == value
        view.append("!")
        assert stored(b"/made") == value + b"!"
        view.take_back(2, "Undo this change")
        assert stored(b"/made") == value
        view.press("Delete")
        view.submit("Delete")
        expect(view.root.locator(".message")).to_have_text("Deleted.")
        assert stored(b"/made") is None
        view.take_back(4, "Restore deleted value")
        view.transfer("Copy", "/made", "/copied")
        view.transfer("Rename", "/copied", "/renamed")
    assert [store.below(name) for name in (b"/made", b"/copied", b"/renamed")] == [
        AWKWARD,
        {},
        AWKWARD,
    ]


@pytest.mark.parametrize("api", [2, 3])
def test_lists_and_events_lead_to_the_right_key(server, page, api):
    store, view = Store(server, api), KeysView(page, api)
    listed = sorted(name for name in AWKWARD if api == 3 or not name.startswith(b"_"))
    store.put(b"/listed/" + listed[0], b"")
    view.open_directory("/listed")
    rows = view.root.get_by_role("treeitem").filter(has=page.locator(".preview"))
    expect(rows).to_have_count(1)
    store.fill(b"/listed")
    for source in ("events", "listing"):
        expect(rows).to_have_count(len(listed))
        for at, name in enumerate(listed):
            rows.nth(at).click()
            view.expect_open(b"/listed/" + name)
            view.append(source[0])
        page.reload()
        view.expect_open(b"/listed/" + listed[-1])
    edited = {name: AWKWARD[name] + b"el" for name in listed}
    assert store.below(b"/listed") == AWKWARD | edited
    view.open(b"/listed/_hidden")
    view.root.get_by_label("include values").check()
    view.root.get_by_label("Search keys").fill("/listed/caf")
    names = view.root.get_by_role("treeitem").locator(".name")
    expect(names).to_have_text([r"/listed/caf\xe9", "/listed/caf\ufffd"])


@pytest.mark.parametrize("api", [2, 3])
def test_text_that_looks_like_an_escape_is_stored_as_typed(server, page, api):
    view = KeysView(page, api)
    view.open_directory("/literal")
    view.press("New key")
    view.dialog.get_by_label("Key", exact=True).fill(r"/literal/\x64")
    view.dialog.get_by_label("Value").fill(r"\x1b[0m")
    view.submit("Create")
    assert Store(server, api).below(b"/literal") == {rb"\x64": rb"\x1b[0m"}
    for text in ("plain", r"C:\build\x64\a"):
        edit(view.root, text)
        view.press("Save")
        expect(view.message).to_contain_text("Saved")
        assert Store(server, api).below(b"/literal") == {rb"\x64": text.encode()}
    edit(view.root, r"C:\x64")
    view.root.get_by_label("is a byte").check()
    expect(view.root.get_by_label("Difference")).to_contain_text("+ C:d")


def test_what_cannot_be_complete_writes_nothing(server, page, tmp_path):
    store, view = Store(server, 2), KeysView(page, 2)
    for key in (b"/from/a", b"/from/b", b"/taken/b/c"):
        store.put(key, b"1")
    before = store.revision()
    view.open_directory("/from")
    view.press("Copy or rename")
    view.dialog.get_by_label("New name").fill("/taken")
    view.dialog.get_by_role("button", name="Rename").click()
    expect(view.dialog.get_by_role("alert")).to_contain_text("/taken already exists")
    view.submit("Cancel")
    for key, cause in (
        ("/taken/b", "both a key and a directory"),
        ("/taken/../x", "not a valid key"),
    ):
        nodes = [{"key": "/taken/a", "value": ""}, {"key": key, "value": ""}]
        start_import(page, write_dump(tmp_path / "bad.json", key="/taken", nodes=nodes))
        expect(view.dialog.get_by_role("alert")).to_contain_text(cause)
        expect(view.dialog.get_by_role("button", name="Import everything")).to_be_disabled()
        view.submit("Cancel")
    assert store.revision() == before


def test_the_page_sends_no_request_to_a_member_that_is_too_old(page):
    """Such a member may ignore the parameter `base64`, and replace bytes."""
    script = """async (version) => {
      const { Cluster } = await import("/ui/cluster.js");
      const cluster = new Cluster();
      await cluster.start();
      cluster.view.status.version = version;
      return cluster.request("/ui/tree").then(({ status }) => status, ({ message }) => message);
    }"""
    assert "is older than 0.13" in page.evaluate(script, "0.12.0")
    assert page.evaluate(script, "0.13.0") == 200
