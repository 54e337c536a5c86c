"""The page says only what is true: of its lists, of an action's outcome, and of its user."""

import re
import time

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.keys_view import KeysView
from tests.e2e.ui.model import Fault, add_users, request_as_root
from tests.e2e.ui.steps import (
    call_v3,
    contend,
    edit,
    expect_user,
    fill,
    fill_v3,
    finish_import,
    node,
    open_events,
    press,
    put,
    put_v3,
    records,
    sign_in,
    start_import,
    value,
    write_dump,
)
from tests.harness.clients.browser import expect_healthy, open_page
from tests.harness.samples.awkward import Store
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until

in_both_apis = pytest.mark.parametrize("api", [2, 3])


@pytest.fixture
def server():
    with start_server("vard", ["--bcrypt-cost=4"]) as running:
        yield running


@pytest.fixture
def page(server, browser):
    with open_page(browser, server.endpoint.client_url) as opened:
        yield opened


def test_events_and_a_search_offer_the_rows_beyond_their_limit(server, page):
    open_events(page)
    fill(server, 300)
    expect(page.get_by_text("200 of 300 events are shown.")).to_be_visible()
    press(page, "Show more")
    expect(page.locator(".events tbody tr")).to_have_count(300)
    page.evaluate("location.hash = 'keys'")
    page.get_by_label("Search keys").locator("visible=true").fill("key0")
    press(page.locator("#keys-v2"), "Show more")
    expect(page.get_by_text("300 found", exact=True)).to_be_visible()


def test_events_resume_with_the_times_of_the_changes_and_mark_a_gap(server, page):
    open_events(page)
    page.click("#tab-cluster")
    page.clock.set_system_time(time.time() + 1800)  # The time of arrival would differ now.
    times = [time.strftime("%H:%M")]
    put_v3(server, b"meanwhile", b"1")
    put(server, "/meanwhile", "1")
    times.append(time.strftime("%H:%M"))
    page.click("#tab-events")
    rows = page.locator(".events tbody tr")
    at = f"^({'|'.join(times)}).*"
    expect(rows).to_have_text(
        [re.compile(f"{at}set/meanwhile"), re.compile(f"{at}v3 putmeanwhile")]
    )
    page.click("#tab-cluster")
    fill_v3(server, b"compacted/", 101)
    call_v3(server, "kv/compaction", {"revision": Store(server, 3).revision()})
    page.click("#tab-events")
    expect(rows.filter(has_text="Events may be missing")).to_have_count(1)


def test_a_closed_directory_counts_a_new_subdirectory(server, page):
    put(server, "/closed/a/key", "1")
    open_events(page)
    page.click("#tab-keys")
    expect(node(page, "closed").locator(".count")).to_have_text("1")
    for key in ("/closed/a/other", "/closed/b/key"):
        put(server, key, "1")
    expect(node(page, "closed").locator(".count")).to_have_text("2")


def test_a_ttl_that_v2_cannot_store_is_refused(server, page):
    put(server, "/long", "old")
    view = KeysView(page, 2)
    view.open(b"/long")
    edit(view.root, "new")
    view.root.get_by_label("TTL, seconds").fill("9999999999")
    view.press("Save")
    expect(view.message).to_have_text("Not saved: A v2 TTL must end before the year 2262.")
    assert value(server, "/long") == "old"


def test_a_dialog_keeps_its_text_after_a_drag_and_after_back(page):
    page.click("#tab-keys")
    press(page, "New key")
    field = page.get_by_role("dialog").get_by_label("Value")
    field.fill("typed")
    field.hover()
    page.mouse.down()
    page.mouse.move(2, 2)
    page.mouse.up()
    page.go_back()
    expect(page).to_have_url(re.compile("#keys$"))
    expect(field).to_have_value("typed")


def test_a_member_that_is_not_added_is_called_refused_and_its_urls_stay(browser):
    with running_cluster("vard", 3) as cluster:
        cluster.followers()[0].kill()
        absent = cluster.servers[0].endpoint.client_url
        with open_page(browser, cluster.leader().endpoint.client_url) as page:
            press(page, "Add member")
            dialog = page.get_by_role("dialog")
            for url, cause in (
                ("http://127.0.0.1:99999", "a port from 1"),
                (absent, "was refused"),
            ):
                dialog.get_by_label("Peer URLs").fill(url)
                press(dialog, "Add member")
                expect(dialog.get_by_role("alert")).to_contain_text(cause)
                expect(dialog.get_by_label("Peer URLs")).to_have_value(url)
            expect(page.locator(".members tbody tr")).to_have_count(3)


def test_a_member_that_has_not_started_is_named_by_its_peer_urls(server, page):
    url = server.endpoint.client_url  # No other member is reached there.
    call_v3(server, "cluster/member/add", {"peerURLs": [url], "isLearner": True})
    row = page.locator(".members tbody tr").filter(has_text="not started yet")
    expect(row).to_contain_text(url)
    row.get_by_role("button", name="Remove").click()
    expect(page.get_by_role("dialog")).to_contain_text(url)


def test_storage_opens_on_the_api_that_has_keys_and_says_where_they_are(server, page):
    put(server, "/shop/colour", "red")
    page.reload()
    page.click("#tab-storage")
    expect(records(page, "Largest keys")).to_contain_text(["/shop/colour"])
    press(page.locator("#view-storage"), "v3")
    expect(page.locator("#view-storage")).to_contain_text("No keys in v3. Choose v2 above")


def test_a_point_in_time_is_read_as_history_prints_it(server, page):
    put_v3(server, b"/app/key", b"first")
    later = int(time.time()) + 2  # History prints whole seconds.
    wait_until(lambda: time.time() > later)
    put_v3(server, b"/app/key", b"second")
    view = KeysView(page, 3)
    view.open(b"/app/key")
    printed = view.root.locator(".revisions li .dim").first.inner_text()
    view.open_directory("/app")
    view.press("Point in time")
    for text, answer in (
        ("-5", "Enter a time"),
        ("1,435", "1435 is in the future"),
        ("2026-02-30 10:00", "Enter a time"),
        (printed, "+ /app/key  first"),
    ):
        view.dialog.get_by_label("Time, index or revision").fill(text)
        press(view.dialog, "Show")
        expect(view.dialog).to_contain_text(answer)


@in_both_apis
def test_a_lost_change_of_the_ttl_is_not_called_saved(server, page, api):
    store, view = Store(server, api), KeysView(page, api)
    store.put(b"/timed", b"same")
    view.open(b"/timed")
    view.press("Edit")
    view.root.get_by_label("TTL, seconds").fill("600")
    with Fault("rival", meanwhile=lambda: store.put(b"/timed", b"same")).on(page):
        view.press("Save")
        expect(view.message).to_contain_text("Not saved")
    with Fault("lost request").on(page):
        view.press("Overwrite with mine")
        expect(view.message).to_contain_text("It is not known whether it was saved")


def test_a_save_and_the_events_outlast_the_loss_of_the_quorum(browser):
    with running_cluster("vard", 3) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        put(leader, "/kept", "old")
        with open_page(browser, leader.endpoint.client_url) as page:
            view = KeysView(page, 2)
            view.open(b"/kept")
            edit(view.root, "mine")

            def kill_followers():
                for follower in followers:
                    follower.kill()

            with Fault("rival", meanwhile=kill_followers).on(page):
                view.press("Save")
                expect(view.message).to_contain_text("It is not known whether it was saved")
            with open_page(browser, leader.endpoint.client_url, "/ui#events") as events:
                expect(events.locator("#view-events .problem")).to_contain_text("no leader")
                expect(events.get_by_text("Nothing has happened")).to_be_hidden()
                followers[0].start()
                put_v3(cluster.leader(), b"recovered", b"")
                expect(events.locator(".events")).to_contain_text("recovered")
            # The entry is lost if the leader has stepped down before it came.
            if value(leader, "/kept") == "old":
                view.press("Save")
            expect(view.message).to_have_text(re.compile("^Saved"))
            expect(view.root.locator(".conflict")).to_be_hidden()


def test_a_lease_that_ends_during_the_question_is_called_ended(server, page):
    lease = contend(server, b"job")
    page.click("#tab-locks")
    records(page, "Locks").get_by_role("button", name="Revoke").dblclick()
    expect(page.locator("dialog")).to_have_count(1)
    call_v3(server, "lease/revoke", {"ID": int(lease, 16)})
    press(page.get_by_role("dialog"), "Revoke")
    expect(page.locator("#notices")).to_contain_text("has already ended")
    expect(page.locator("dialog")).to_have_count(0)


@in_both_apis
def test_a_rename_that_meets_a_write_says_what_remains_and_can_be_repeated(server, page, api):
    store, view = Store(server, api), KeysView(page, api)
    for name in (b"a", b"b"):
        store.put(b"/old/" + name, b"1")
    view.open_directory("/old")
    view.press("Copy or rename")
    view.dialog.get_by_label("New name").fill("/new")
    with Fault("rival", meanwhile=lambda: store.put(b"/old/b", b"2")).on(page):
        press(view.dialog, "Rename")
        expect(view.dialog).to_contain_text("Still at the old name: /old/b.")
    view.submit("Cancel")
    view.press("Copy or rename")
    view.dialog.get_by_label("New name").fill("/new")
    press(view.dialog, "Rename")
    view.dialog.get_by_label("Add to what exists there").check()
    view.submit("Rename")
    assert (store.below(b"/old"), store.below(b"/new")) == ({}, {b"a": b"1", b"b": b"2"})


def test_a_rename_does_not_merge_into_a_directory_that_expires_sooner(server, page):
    view = KeysView(page, 2)
    put(server, "/lasting/key", "1")
    request_as_root(server, "PUT", "/v2/keys/brief?dir=true&ttl=600")
    view.open_directory("/lasting")
    view.press("Copy or rename")
    view.dialog.get_by_label("New name").fill("/brief")
    press(view.dialog, "Rename")
    view.dialog.get_by_label("Add to what exists there").check()
    press(view.dialog, "Rename")
    expect(view.dialog).to_contain_text("/brief exists and expires sooner")


def test_a_rename_keeps_a_key_that_has_replaced_a_directory(server, page):
    store, view = Store(server, 2), KeysView(page, 2)
    request_as_root(server, "PUT", "/v2/keys/first/empty?dir=true")

    def replace_directory():
        request_as_root(server, "DELETE", "/v2/keys/first/empty?dir=true")
        store.put(b"/first/empty", b"theirs")

    view.open_directory("/first")
    view.press("Copy or rename")
    view.dialog.get_by_label("New name").fill("/second")
    with Fault("rival", meanwhile=replace_directory).on(page):
        press(view.dialog, "Rename")
        expect(view.dialog).to_contain_text("Still at the old name: /first/empty.")
    assert store.below(b"/first") == {b"empty": b"theirs"}


def test_an_import_changes_ttls_and_reports_its_success(server, page, tmp_path):
    for name, query in (("gains", ""), ("loses", "ttl=600"), ("keeps", "")):
        put(server, f"/timed/{name}", "1", query)
    nodes = [{"key": f"/timed/{name}", "value": "1"} for name in ("gains", "loses", "keeps")]
    nodes[0]["ttl"] = 6000
    nodes.append({"key": "/timed", "dir": True, "ttl": 9000})
    page.click("#tab-keys")
    dump = write_dump(tmp_path / "timed.json", key="/timed", nodes=nodes)
    dialog = start_import(page, dump)
    expect(dialog).to_contain_text("0 new, 3 changed, 1 unchanged")
    finish_import(dialog)
    expect(page.locator("#notices")).to_contain_text("Imported 3 keys.")
    body = request_as_root(server, "GET", "/v2/keys/timed?sorted=true").body
    assert [round(int(ttl), -3) for ttl in re.findall(rb'"ttl":(\d+)', body)] == [9000, 6000]


def test_the_page_outlives_its_member_and_then_names_the_others(browser):
    with running_cluster("vard", 3) as cluster:
        home, other = cluster.followers()
        # The others refuse the page of a removed member, which the browser logs.
        with open_page(browser, home.endpoint.client_url, ignored=("Access to fetch",)) as page:
            expect_healthy(page)
            home.kill()
            expect(page.locator("#notice-home")).to_contain_text("The page now uses")
            link = page.locator(".findings a").first
            expect(link).not_to_have_attribute("href", re.compile(f":{home.port}/"))
            assert page.request.get(link.get_attribute("href")).ok
            press(page, f"Remove {home.endpoint.name}")
            press(page.get_by_role("dialog"), f"Remove {home.endpoint.name}")
            expect(page.locator("#state")).to_have_text("not connected")
            notice = page.locator("#notice-home")
            expect(notice).to_contain_text("The others may be up")
            notice.get_by_role("link", name=other.endpoint.client_url).click()
            expect(page.locator(".members tbody tr")).to_have_count(2)


def test_a_changed_password_ends_the_session_in_the_header_too(server, browser):
    add_users(server)
    token = call_v3(server, "auth/authenticate", {"name": "root", "password": "root"})["token"]
    with open_page(browser, server.endpoint.client_url) as page:
        sign_in(page, "ann")
        call_v3(server, "auth/user/changepw", {"name": "ann", "password": "new"}, token)
        page.click("#tab-locks")
        expect(page.locator("#notices")).to_contain_text("ann is signed in to v2 only")
        request_as_root(server, "PUT", "/v2/auth/users/ann", '{"user": "ann", "password": "new"}')
        page.click("#tab-keys")
        expect_user(page, "Sign in")
        expect(page.locator("#notices")).to_contain_text("ann is signed out")
        page.click("#sign-in")
        page.get_by_label("User").fill("ann")
        page.get_by_label("Password").fill("new")
        page.keyboard.press("Enter")
        expect_user(page, "ann")
        expect(page.locator("#notices")).not_to_contain_text("signed out")


def test_a_deleted_v2_directory_has_a_point_in_time_of_its_own(server, page):
    put(server, "/top/gone/key", "1")
    request_as_root(server, "PUT", "/v2/keys/top/gone/empty?dir=true")
    then = Store(server, 2).revision()
    request_as_root(server, "DELETE", "/v2/keys/top/gone?recursive=true")
    put(server, "/top/unrelated", "new")
    view = KeysView(page, 2)
    view.open(b"/top/gone")
    view.press("Point in time")
    view.dialog.get_by_label("Time, index or revision").fill(str(then))
    press(view.dialog, "Show")
    view.submit("Restore everything")
    expect(view.root.locator(".directory tbody a")).to_have_text(["empty/", "key"])
    assert value(server, "/top/unrelated") == "new"


def test_a_directory_that_has_got_a_ttl_becomes_permanent_again(server, page):
    put(server, "/top/dir/key", "1")
    then = Store(server, 2).revision()
    request_as_root(server, "PUT", "/v2/keys/top/dir?dir=true&prevExist=true&ttl=1000")
    view = KeysView(page, 2)
    view.open_directory("/top")
    view.press("Point in time")
    view.dialog.get_by_label("Time, index or revision").fill(str(then))
    press(view.dialog, "Show")
    expect(view.dialog).to_contain_text("/top/dir  directory  (TTL ")
    view.submit("Restore everything")
    assert b'"ttl"' not in request_as_root(server, "GET", "/v2/keys/top/dir").body
    assert value(server, "/top/dir/key") == "1"


@in_both_apis
def test_a_value_whose_ttl_has_ended_can_be_restored_without_it(server, page, api):
    if api == 2:
        put(server, "/dir/brief", "value", "ttl=1")
    else:
        put_v3(
            server, b"/dir/brief", b"value", lease=call_v3(server, "lease/grant", {"TTL": 3})["ID"]
        )
    store, view = Store(server, api), KeysView(page, api)
    wait_until(lambda: not store.below(b"/dir"))
    view.open(b"/dir/brief")
    view.root.locator(".revisions li").last.click()
    view.press("Restore this value")
    view.press("Restore it without a TTL")
    expect(view.root.get_by_role("timer")).to_have_text("never")
    expect(view.message).to_contain_text("Saved")
    assert store.below(b"/dir") == {b"brief": b"value"}
