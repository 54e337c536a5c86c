"""What users expect of any web page: Back, a question before an edit is lost, and signing out."""

import json
import re

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.steps import (
    edit,
    node,
    open_events,
    open_key,
    open_v3,
    put,
    put_v3,
    sign_in,
    value,
)
from tests.harness.clients.browser import open_page
from tests.harness.clients.reports import enable_v2_auth, enable_v3_auth, send
from tests.harness.waiting import wait_until
from vard_http import embed
from vard_http.client import v3


@pytest.mark.ci
def test_back_and_forward_pass_through_views_and_keys(cluster, page):
    put(cluster.leader(), "/visited/a", "1")
    put_v3(cluster.leader(), b"visited/b", b"2")
    title = page.locator("h2.path:visible")
    expect(open_key(page, "/visited/a")).to_have_value("1")
    page.get_by_role("button", name="v3", exact=True).click()
    node(page, "visited/").click()
    expect(title).to_have_text("visited/")
    node(page, "b").click()
    expect(title).to_have_text("visited/b")
    page.get_by_role("tab", name="Locks").click()
    titles = ["visited/b", "visited/", "All keys", "/visited/a", "/"]
    for text in titles:
        page.go_back()
        expect(title).to_have_text(text)
    page.go_back()
    expect(page.locator("#view-cluster")).to_be_visible()
    for text in reversed(titles):
        page.go_forward()
        expect(title).to_have_text(text)
    page.go_forward()
    expect(page.locator("#view-locks")).to_be_visible()


def test_every_way_of_leaving_an_edit_asks_first(cluster, page):
    for name in ("edited", "beside"):
        put(cluster.leader(), f"/leaving/{name}", "old")
    expect(open_key(page, "/leaving/edited")).to_have_value("old")
    field = edit(page, "unsaved")
    question = page.get_by_role("dialog", name="Discard your changes?")
    for leave in (
        page.go_back,
        page.get_by_role("tab", name="Events").click,
        page.get_by_role("button", name="v3", exact=True).click,
        node(page, "beside").click,
    ):
        leave()
        question.get_by_role("button", name="Cancel").click()
        expect(field).to_have_value("unsaved")
        expect(page).to_have_url(re.compile("#keys/leaving/edited$"))
    with page.expect_event("dialog") as asked:
        page.evaluate("setTimeout(() => location.reload())")
    assert asked.value.type == "beforeunload"
    asked.value.dismiss()
    page.go_back()
    question.get_by_role("button", name="Discard changes").click()
    expect(page.locator("h2.path")).to_have_text("/")
    assert value(cluster.leader(), "/leaving/edited") == "old"


@pytest.mark.parametrize("successor", [None, "ann"])
def test_nothing_of_a_user_stays_after_signing_out(browser, successor):
    with embed.Server(bcrypt_cost=4) as server:
        enable_v3_auth(server)
        with (
            v3.Client(server.endpoints, username="root", password="root") as root,
            open_page(browser, server.endpoint) as page,
        ):
            sign_in(page, "root")
            open_events(page)
            root.put("private/key", "private value")
            expect(page.locator(".events")).to_contain_text("private value")
            open_v3(page, "private/key")
            page.get_by_role("tab", name="Storage").click()
            expect(page.locator("#view-storage")).to_contain_text("private/")
            page.get_by_role("tab", name="Keys").click()
            if successor:
                sign_in(page, successor)
            else:
                page.click("#sign-in")
                page.get_by_role("button", name="Sign out").click()
            expect(page.get_by_role("treeitem")).to_have_text(
                ["No keys that you may read." if successor else "Sign in to read keys."]
            )
            fields = page.eval_on_selector_all("input, textarea", "all => all.map(it => it.value)")
            assert "private" not in "".join([page.content(), page.url, *fields])


def test_a_user_with_one_prefix_sees_no_error(browser):
    with embed.Server(bcrypt_cost=4) as server:
        with v3.Client(server.endpoints) as client:
            for key in ("/ann/a", "/ann/deep/b", "/bob/c", "other"):
                client.put(key, "1")
        enable_v3_auth(server)
        with open_page(browser, server.endpoint, "/ui#v3") as page:
            sign_in(page, "ann")
            view = page.locator("#keys-v3")
            expect(view.get_by_role("treeitem")).to_have_text(["/2", "ann/2"])
            expect(view.locator(".directory tbody tr")).to_have_text(["/2 keys"])
            node(page, "ann/").click()
            expect(view.locator(".directory tbody a")).to_have_text(["a", "deep/"])
            expect(view).not_to_contain_text("denied")


def test_only_root_lists_hidden_nodes():
    with embed.Server(bcrypt_cost=4) as server:
        send(server, "PUT", "/v2/keys/dir/_token?value=1")
        enable_v2_auth(server)
        for user, count in (("root", 1), ("ann", 0), (None, 0)):
            _, body = send(server, "GET", "/ui/tree/dir?base64=true&recursive=true", user=user)
            subtree = json.loads(body)
            assert (len(subtree["nodes"]), subtree["complete"]) == (count, bool(count))


@pytest.mark.ci
def test_the_health_check_names_prefixes_and_clients_only_to_root():
    with embed.Server(bcrypt_cost=4, quota_backend_bytes=4 << 20, quota_mode="recover") as server:
        with v3.Client(server.endpoints) as client:
            for number in range(77):
                client.put(f"/big/{number}", b"x" * ((4 << 20) // 100))

        def finding(user=None):
            report = json.loads(send(server, "GET", "/ui/check", user=user)[1])
            return " ".join(
                each["finding"] for each in report["findings"] if each["check"] == "space"
            )

        wait_until(lambda: "/big/ by 127.0.0.1" in finding())
        enable_v3_auth(server)
        assert "/big/ by 127.0.0.1" in finding("root")
        for user in (None, "ann"):
            assert "live data takes" in finding(user)
            assert not re.search(r"big|127\.0", finding(user))
