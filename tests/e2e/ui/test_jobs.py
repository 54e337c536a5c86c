"""Browser tests that run the walkthroughs of tests/e2e/ui/jobs.py and an undo."""

import re

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.e2e.ui import jobs
from tests.e2e.ui.steps import open_key, put, put_v3, value, value_v3
from tests.harness.servers.cluster import Cluster
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import Client, v3

pytestmark = pytest.mark.ci


def test_a_dead_member_is_reported_with_advice(browser: Browser, cluster: Cluster) -> None:
    list(jobs.check_health(browser, cluster))


def test_a_key_is_found_and_changed(browser: Browser) -> None:
    list(jobs.change_value(browser))


def test_the_history_shows_the_author_and_undoes_a_change(browser: Browser) -> None:
    list(jobs.undo_change(browser))


@pytest.mark.parametrize("api", [2, 3])
def test_a_directory_is_restored_to_an_earlier_index(
    cluster: Cluster, page: Page, api: int
) -> None:
    server = cluster.leader()

    def write(name: str, text: str) -> None:
        if api == 2:
            put(server, f"/then/{name}", text)
        else:
            put_v3(server, f"/then/{name}".encode(), text.encode())

    for name in ("größe", "gone", "same"):
        write(name, "old")
    with (
        Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as v2_client,
        v3.Client(v2_client.endpoints, timeout=TIMEOUT_SECONDS) as v3_client,
    ):
        then = v2_client.get("/").etcd_index if api == 2 else v3_client.range("/then/").revision
        (v2_client.delete if api == 2 else v3_client.delete)("/then/gone")
    for name in ("größe", "new"):
        write(name, "new")
    if api == 2:
        open_key(page, "/then")
    else:
        page.get_by_role("tab", name="Keys").click()
        page.get_by_role("button", name="v3", exact=True).click()
        page.locator("#keys-v3").get_by_label("Search keys").fill("/then/")
        expect(page.locator("#keys-v3 h2.path")).to_contain_text("/then/")
    page.get_by_role("button", name="Point in time").click()
    dialog = page.get_by_role("dialog")
    for moment, expected in (("2999-01-01 12:00", "is in the future"), (str(then), "3 keys")):
        dialog.get_by_label("Time, index or revision").fill(moment)
        dialog.get_by_role("button", name="Show").click()
        expect(dialog).to_contain_text(expected)
    expect(dialog.get_by_label("Difference")).to_contain_text(re.compile(r"\+ /then/größe\s+old"))
    dialog.get_by_role("button", name="Restore everything").click()
    expect(dialog).to_have_count(0)
    keys = [f"/then/{name}" for name in ("größe", "gone", "same", "new")]
    if api == 2:
        assert [value(server, key) for key in keys] == ["old", "old", "old", None]
    else:
        assert [value_v3(server, key.encode()) for key in keys] == [b"old", b"old", b"old", None]
