"""What people come for, clicked in Chromium; what each step has to show is in tests/ui/jobs.py."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.harness.cluster import Cluster
from tests.ui import jobs
from tests.ui.steps import open_key, put, put_v3, value, value_v3
from vard_http.client import Client, v3


def test_a_dead_member_is_named_with_what_to_do(browser: Browser, cluster: Cluster) -> None:
    list(jobs.well(browser, cluster))


def test_one_setting_is_found_and_changed(browser: Browser) -> None:
    list(jobs.change(browser))


def test_who_changed_it_is_told_and_the_old_value_put_back(browser: Browser) -> None:
    list(jobs.who(browser))


@pytest.mark.parametrize("api", [2, 3])
def test_a_directory_is_put_back_as_it_was(cluster: Cluster, page: Page, api: int) -> None:
    server = cluster.leader()

    def write(name: str, text: str) -> None:
        if api == 2:
            put(server, f"/then/{name}", text)
        else:
            put_v3(server, f"/then/{name}".encode(), text.encode())

    for name in ("größe", "gone", "same"):
        write(name, "old")
    with Client(server.endpoint.client_url) as two, v3.Client(two.endpoints) as three:
        then = two.get("/").etcd_index if api == 2 else three.range("/then/").revision
        (two.delete if api == 2 else three.delete)("/then/gone")
    for name in ("größe", "new"):
        write(name, "new")
    if api == 2:
        open_key(page, "/then")
    else:
        page.get_by_role("tab", name="Keys").click()
        page.get_by_role("button", name="v3", exact=True).click()
        page.locator("#keys-v3").get_by_label("Search keys").fill("/then/")
        expect(page.locator("#keys-v3 h2.path")).to_contain_text("/then/")
    page.get_by_role("button", name="As it was").click()
    dialog = page.get_by_role("dialog")
    for moment, told in (("2999-01-01 12:00", "Nothing has changed"), (str(then), "3 keys")):
        dialog.get_by_label("At a time").fill(moment)
        dialog.get_by_role("button", name="Show").click()
        expect(dialog).to_contain_text(told)
    expect(dialog.get_by_label("Difference")).to_contain_text(re.compile(r"\+ /then/größe\s+old"))
    dialog.get_by_role("button", name="Put all of it back").click()
    expect(dialog).to_have_count(0)
    keys = [f"/then/{name}" for name in ("größe", "gone", "same", "new")]
    if api == 2:
        assert [value(server, key) for key in keys] == ["old", "old", "old", None]
    else:
        assert [value_v3(server, key.encode()) for key in keys] == [b"old", b"old", b"old", None]
