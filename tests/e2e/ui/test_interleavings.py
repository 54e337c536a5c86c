"""An action changes what the user was shown, whatever happens between its start and its end."""

import re

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.steps import (
    call_v3,
    edit,
    node,
    open_key,
    open_v3,
    press,
    put,
    put_v3,
    value,
    value_v3,
)


@pytest.mark.ci
def test_a_confirmation_ends_with_its_view_and_deletes_only_what_it_named(cluster, page):
    server = cluster.leader()
    for name in ("kept", "junk"):
        put(server, f"/confirmed/{name}", "old")
        expect(open_key(page, f"/confirmed/{name}")).to_have_value("old")
    dialog = page.get_by_role("dialog")
    press(page, "Delete")
    page.go_back()
    expect(dialog).to_have_count(0)
    page.go_forward()
    expect(page.locator("h2.path")).to_have_text("/confirmed/junk")
    press(page, "Delete")
    put(server, "/confirmed/junk", "new")
    expect(page.get_by_label("Value", exact=True)).to_have_value("new")
    press(dialog, "Delete")
    expect(page.locator(".card > .message")).to_contain_text("Not deleted: another client")
    assert [value(server, f"/confirmed/{name}") for name in ("kept", "junk")] == ["old", "new"]


def test_the_confirmation_counts_the_entries_that_a_directory_has_now(cluster, page):
    put(cluster.leader(), "/counted/a", "1")
    open_key(page, "/counted")
    put(cluster.leader(), "/counted/b", "1")
    expect(node(page, "b")).to_be_visible()
    press(page, "Delete directory")
    expect(page.get_by_role("dialog")).to_contain_text("its 2 entries")


@pytest.mark.ci
def test_the_editor_stays_on_its_key_until_a_save_has_ended(cluster, page):
    server = cluster.leader()
    for key in (b"slow-first", b"slow-second"):
        put_v3(server, key, b"old")
    page.evaluate("location.hash = '#v3/slow-first'")
    view = page.locator("#keys-v3")
    expect(node(page, "slow-second")).to_be_visible()
    held = []
    page.route("**/kv/txn", lambda route: route.continue_() if held else held.append(route))
    edit(view, "for the first")
    with page.expect_request("**/kv/txn"):
        press(view, "Save")
    node(page, "slow-second").click()
    expect(page.get_by_role("dialog")).to_have_count(0)
    held[0].continue_()
    expect(view.locator("h2.path")).to_have_text("slow-second")
    edit(view, "for the second")
    press(view, "Save")
    expect(view.locator(".card > .message")).to_contain_text("Saved")
    assert value_v3(server, b"slow-first") == b"for the first"
    assert value_v3(server, b"slow-second") == b"for the second"


def test_opening_the_edited_key_again_keeps_its_conflict(cluster, page):
    put_v3(cluster.leader(), b"contested", b"old")
    view = open_v3(page, "contested")
    edit(view, "mine")
    put_v3(cluster.leader(), b"contested", b"theirs")
    expect(view.locator(".conflict")).to_be_visible()
    with page.expect_response("**/kv/range"):
        node(page, "contested").click()
    press(view, "Save")
    expect(view.locator(".card > .message")).to_contain_text("Not saved")
    assert value_v3(cluster.leader(), b"contested") == b"theirs"


def test_undoing_the_deletion_of_a_folder_spares_later_writes(cluster, page):
    server = cluster.leader()
    keys = (b"undone/deleted", b"undone/rewritten", b"undone/created")
    for key in keys[:2]:
        put_v3(server, key, b"old")
    page.evaluate("location.hash = '#folder/undone%2F'")
    press(page, "Delete folder")
    press(page, "Delete 2 keys")
    expect(page.locator("#keys-v3 .message")).to_contain_text("Deleted 2 keys")
    for key in keys[1:]:
        put_v3(server, key, b"new")
    press(page, "Undo")
    expect(page.get_by_label("Not restored")).to_have_text(re.compile(r"^undone/rewritten is skip"))
    press(page, "Restore everything")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert [value_v3(server, key) for key in keys] == [b"old", b"new", b"new"]


def test_a_key_that_expired_during_an_edit_does_not_become_permanent_unasked(cluster, page):
    server = cluster.leader()
    lease = int(call_v3(server, "lease/grant", {"TTL": 600})["ID"])
    put_v3(server, b"expiring", b"old", lease=lease)
    view = open_v3(page, "expiring")
    edit(view, "new")
    call_v3(server, "lease/revoke", {"ID": lease})
    press(view, "Create it again")
    expect(view.locator(".card > .message")).to_contain_text("Enter a TTL")
    assert value_v3(server, b"expiring") is None
    view.get_by_label("TTL, seconds").fill("0")
    press(view, "Create it again")
    expect(view.locator(".card > .message")).to_contain_text("Saved")
    assert value_v3(server, b"expiring") == b"new"
