"""An action that is refused, fails or is interrupted loses no data, and says what has happened."""

import json

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.steps import (
    edit,
    node,
    open_key,
    open_v3,
    press,
    put,
    put_v3,
    sign_in,
    start_import,
    value,
    value_v3,
    write_dump,
)
from tests.harness.clients.browser import open_page
from tests.harness.clients.reports import enable_v3_auth, send, v3_client
from vard_http import embed
from vard_http._history import queries as history_queries


def time_out_after_applying(page, url):
    """Answers writes as a member does whose leader has failed after it replicated them.

    Returns a list that gets each write.
    """
    writes = []

    def answer(route):
        if route.request.method == "GET":
            return route.continue_()
        writes.append(route.request)
        route.fetch()
        return route.fulfill(status=503, json={"message": "etcdserver: request timed out"})

    page.route(url, answer)
    return writes


@pytest.mark.ci
def test_a_save_with_a_ttl_that_times_out_does_not_delete_the_key(cluster, page):
    put_v3(cluster.leader(), b"timed-out", b"old")
    view = open_v3(page, "timed-out")
    time_out_after_applying(page, "**/kv/txn")
    edit(view, "new")
    view.get_by_label("TTL, seconds").fill("600")
    press(view, "Save")
    expect(view.locator(".card > .message")).to_contain_text("Saved, by this write")
    assert value_v3(cluster.leader(), b"timed-out") == b"new"


@pytest.mark.parametrize("action", ["Delete", "Rename"])
@pytest.mark.parametrize("api", [2, 3])
def test_a_write_that_times_out_is_not_reported_as_not_done(cluster, page, api, action):
    key = f"/unknown-{action}"
    put(cluster.leader(), key, "1")
    put_v3(cluster.leader(), key.encode(), b"1")
    (open_key if api == 2 else open_v3)(page, key)
    writes = time_out_after_applying(page, "**/ui/v2/keys/**" if api == 2 else "**/kv/txn")
    press(page, "Delete" if action == "Delete" else "Copy or rename")
    if action == "Rename":
        page.get_by_label("New name").fill("/unknown-renamed")
    press(page.get_by_role("dialog"), action)
    if action == "Delete":
        expect(page.locator(".card > .message:visible")).to_contain_text("Deleted, by this request")
    else:
        expect(page.locator("h2.path:visible")).to_have_text("/unknown-renamed")
    assert len({(write.method, write.url, write.post_data) for write in writes}) == len(writes)


def send_twice(route):
    """Acts like a browser whose reused connection has closed before the response."""
    if route.request.method != "GET":
        route.fetch()
    route.continue_()


@pytest.mark.parametrize("api", [2, 3])
def test_a_save_that_the_browser_repeats_is_not_reported_as_not_done(cluster, page, api):
    put(cluster.leader(), "/repeated", "old")
    put_v3(cluster.leader(), b"/repeated", b"old")
    (open_key if api == 2 else open_v3)(page, "/repeated")
    page.route("**/ui/v2/keys/**" if api == 2 else "**/kv/txn", send_twice)
    view = page.locator("#keys-v2" if api == 2 else "#keys-v3")
    edit(view, "new")
    press(view, "Save")
    expect(view.locator(".card > .message")).to_contain_text("Saved, by this write")
    expect(view.locator(".conflict")).to_be_hidden()


def test_a_rename_that_the_browser_repeats_is_not_reported_as_not_done(cluster, page):
    put_v3(cluster.leader(), b"renamed-twice", b"1")
    open_v3(page, "renamed-twice")
    page.route("**/kv/txn", send_twice)
    press(page, "Copy or rename")
    page.get_by_label("New name").fill("renamed-once")
    dialog = page.get_by_role("dialog")
    press(dialog, "Rename")
    expect(page.locator("#keys-v3 h2.path")).to_have_text("renamed-once")
    assert value_v3(cluster.leader(), b"renamed-once") == b"1"


def test_a_deletion_that_the_browser_repeats_offers_no_undo_to_a_wrong_revision(cluster, page):
    put_v3(cluster.leader(), b"deleted-twice/a", b"1")
    page.goto(f"{page.url.partition('#')[0]}#folder/deleted-twice%2F")
    press(page, "Delete folder")
    page.route("**/kv/txn", send_twice)
    press(page, "Delete 1 key")
    expect(page.locator("#keys-v3 .message")).to_have_text("Deleted, by this request or another.")


def test_a_rename_whose_copy_fails_deletes_nothing(cluster, page):
    keys = [f"/halfway/{name}" for name in "abc"]
    for key in keys:
        put(cluster.leader(), key, "1")
    open_key(page, "/halfway")
    refusal = {"errorCode": 107, "message": "refused"}
    page.route("**/ui/v2/keys/arrived/c*", lambda route: route.fulfill(status=400, json=refusal))
    press(page, "Copy or rename")
    page.get_by_label("New name").fill("/arrived")
    press(page.get_by_role("dialog"), "Rename")
    expect(page.get_by_role("dialog")).to_contain_text("to /arrived is incomplete. /arrived/c")
    assert [value(cluster.leader(), key) for key in keys] == ["1"] * 3


def test_an_undo_that_is_too_large_restores_nothing_and_says_so(browser, monkeypatch):
    monkeypatch.setattr(history_queries, "MAX_POINT_IN_TIME_BYTES", 1000)
    with embed.Server() as server, v3_client(server) as client:
        for name in "ab":
            client.put(f"large/{name}", "x" * 600)
        with open_page(browser, server.endpoint, "/ui#folder/large%2F") as page:
            press(page, "Delete folder")
            press(page, "Delete 2 keys")
            press(page, "Undo")
            expect(page.get_by_role("dialog")).to_contain_text("Too much has changed")
        assert not client.range("large/")


def test_an_edit_that_begins_while_another_key_is_read_is_not_discarded_unasked(cluster, page):
    for name in ("first", "second"):
        put(cluster.leader(), f"/late/{name}", "old")
    expect(open_key(page, "/late/first")).to_have_value("old")
    held = []
    page.route("**/ui/tree/late/second*", lambda route: held.append(route))
    with page.expect_request("**/ui/tree/late/second*"):
        node(page, "second").click()
    field = edit(page, "unsaved")
    held[0].continue_()
    press(page.get_by_role("dialog", name="Discard your changes?"), "Cancel")
    expect(field).to_have_value("unsaved")


def test_a_running_rename_takes_no_more_clicks_and_esc_stops_it(cluster, page):
    put(cluster.leader(), "/running/a", "old")
    open_key(page, "/running")
    held = []
    page.route("**/ui/v2/keys/ran/a*", lambda route: held.append(route))
    press(page, "Copy or rename")
    page.get_by_label("New name").fill("/ran")
    with page.expect_request("**/ui/v2/keys/ran/a*"):
        page.keyboard.press("Enter")
    expect(page.locator("dialog button:enabled")).to_have_text(["Stop"])
    for _ in range(3):  # A browser lets a page veto only the first request to close a dialog.
        page.keyboard.press("Escape")
    page.go_back()
    expect(page.get_by_role("dialog")).to_contain_text("1 of 2 keys copied")
    put(cluster.leader(), "/running/a", "new")
    held[0].continue_()
    expect(page.get_by_role("dialog")).to_contain_text("Still at the old name: /running/a.")
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.locator("#notices")).to_contain_text("You have stopped it. Still at the old name")
    assert value(cluster.leader(), "/running/a") == "new"


@pytest.mark.parametrize(("name", "button"), [("", "Copy"), (" ", "Rename")])
def test_a_blank_name_does_not_mean_the_root(cluster, page, name, button):
    put(cluster.leader(), "/blank/spilled", "1")
    open_key(page, "/blank")
    press(page, "Copy or rename")
    page.get_by_label("New name").fill(name)
    press(page.get_by_role("dialog"), button)
    expect(page.get_by_role("dialog")).to_contain_text("Enter the new name.")
    assert value(cluster.leader(), "/spilled") is None


@pytest.mark.parametrize("view", ["keys", "v3"])
def test_a_mistyped_ttl_does_not_make_a_key_expire(cluster, page, view):
    page.evaluate(f"location.hash = '{view}'")
    press(page, "New key")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Key", exact=True).fill("/mistyped")
    dialog.get_by_label("TTL, seconds").fill("-1")
    press(dialog, "Create")
    expect(dialog).to_contain_text("The TTL must be a whole number of seconds.")
    dialog.get_by_label("TTL, seconds").fill("00")
    press(dialog, "Create")
    expect(page.get_by_role("timer")).to_have_text("never")


def test_an_import_that_names_a_key_twice_is_refused(page, tmp_path):
    page.evaluate("location.hash = 'v3'")
    nodes = [{"key": "twice", "value": "1"}, {"key": "twice/", "value": "2"}]
    dump = write_dump(tmp_path / "twice.json", api=3, key="twice", nodes=nodes)
    expect(start_import(page, dump, "to/")).to_contain_text("to/ would be written twice")


def enable_v2_auth_for_one_directory(server):
    """Lets ann read everything, and write below /ann/."""
    permissions = {"kv": {"read": ["*"], "write": ["/ann/*"]}}
    for path, body in (
        ("roles/ann", {"role": "ann", "permissions": permissions}),
        ("users/ann", {"user": "ann", "password": "ann", "roles": ["ann"]}),
        ("users/root", {"user": "root", "password": "root"}),
        ("enable", {}),
    ):
        assert send(server, "PUT", f"/v2/auth/{path}", json.dumps(body))[0] in (200, 201)


@pytest.mark.parametrize("view", ["keys", "v3"])
def test_an_import_that_is_only_partly_permitted_writes_nothing(browser, tmp_path, view):
    nodes = [{"key": key, "value": "1"} for key in ("/ann/a", "/bob/b")]
    with embed.Server(bcrypt_cost=4) as server:
        (enable_v3_auth if view == "v3" else enable_v2_auth_for_one_directory)(server)
        with open_page(browser, server.endpoint, f"/ui#{view}") as page:
            sign_in(page, "ann")
            dialog = start_import(page, write_dump(tmp_path / "all.json", key="/", nodes=nodes))
            press(dialog, "Import everything")
            expect(dialog).to_contain_text("You may not write all of these keys")
            expect(dialog).to_contain_text("2 new")
            press(dialog, "Cancel")
            dialog = start_import(page, write_dump(tmp_path / "own.json", key="/", nodes=nodes[:1]))
            press(dialog, "Import everything")
            expect(dialog).to_have_count(0)


def test_a_directory_with_keys_that_only_root_may_list_is_not_renamed(browser):
    with embed.Server(bcrypt_cost=4) as server:
        for name in ("shown", "_hidden"):
            send(server, "PUT", f"/v2/keys/ann/old/{name}?value=1")
        enable_v2_auth_for_one_directory(server)
        with open_page(browser, server.endpoint, "/ui#keys") as page:
            sign_in(page, "ann")
            open_key(page, "/ann/old")
            press(page, "Copy or rename")
            page.get_by_label("New name").fill("/ann/new")
            press(page.get_by_role("dialog"), "Rename")
            expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("hidden")
        assert send(server, "GET", "/v2/keys/ann/new")[0] == 404


def test_a_restore_that_is_only_partly_permitted_writes_nothing(browser):
    with embed.Server(bcrypt_cost=4) as server:
        for text in ("old", "new"):
            for key in ("/ann/a", "/bob/b"):
                _, body = send(server, "PUT", f"/v2/keys{key}?value={text}")
        moment = json.loads(body)["node"]["modifiedIndex"] - 2
        enable_v2_auth_for_one_directory(server)
        with open_page(browser, server.endpoint, "/ui#keys") as page:
            sign_in(page, "ann")
            press(page, "Point in time")
            dialog = page.get_by_role("dialog")
            dialog.get_by_label("Time, index or revision").fill(str(moment))
            press(dialog, "Show")
            press(dialog, "Restore everything")
            expect(dialog).to_contain_text("You may not write all of these keys")
        assert json.loads(send(server, "GET", "/v2/keys/ann/a")[1])["node"]["value"] == "new"


def test_a_folder_that_is_only_partly_readable_is_not_deleted(browser):
    with embed.Server(bcrypt_cost=4) as server:
        enable_v3_auth(server)
        with open_page(browser, server.endpoint, "/ui#v3") as page:
            sign_in(page, "ann")
            page.evaluate("location.hash = 'folder/%2F'")
            press(page, "Delete folder")
            expect(page.locator("#keys-v3 .message")).to_contain_text("you may not read all keys")
