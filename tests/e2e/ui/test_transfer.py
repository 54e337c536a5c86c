"""Tests of that export, import and rename agree with vardctl, for both APIs."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.e2e.ui.steps import (
    call_v3,
    finish_import,
    open_key,
    open_v3,
    press,
    put,
    put_v3,
    start_import,
    value,
    value_v3,
    write_dump,
)
from tests.harness.clients.vardctl import run
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server


def lease_of(server: Server, key: bytes) -> Any:
    """Returns the ID and the TTLs of a key's lease."""
    [stored] = call_v3(server, "kv/range", {"key": key})["kvs"]
    return call_v3(server, "lease/timetolive", {"ID": stored["lease"]})


def test_subtrees_are_relocated_at_slashes(page: Page) -> None:
    cases = {
        ("/shop/port", "/", "/copy"): "/copy/shop/port",
        ("/shop/port", "/shop", "/"): "/port",
        ("/shop/port", "/shop/", "/copy"): "/copy/port",
        ("/shop/port", "/shop", "/copy/"): "/copy/port",
        ("/shop", "/shop", "/copy"): "/copy",
        ("shop/port", "", "copy"): "copy/shop/port",
        ("/shop/port", "", ""): "/shop/port",
    }
    relocate_all = """async (cases) => {
        const { relocate } = await import("/ui/dump.js");
        return cases.map((names) => relocate(...names));
    }"""
    assert page.evaluate(relocate_all, [list(names) for names in cases]) == list(cases.values())


@pytest.mark.parametrize("view", ["keys", "v3"])
def test_a_dump_of_the_root_is_imported_into_a_directory(
    cluster: Cluster, page: Page, tmp_path: Path, view: str
) -> None:
    nodes = [{"key": "/shop", "dir": True, "ttl": 600}, {"key": "/shop/port", "value": "80"}]
    page.evaluate(f"location.hash = '{view}'")
    dump = write_dump(tmp_path / "root.json", key="/", nodes=nodes)
    finish_import(start_import(page, dump, "/copy"))
    server = cluster.servers[0]
    if view == "keys":
        assert value(server, "/copy/shop/port") == "80"
    else:
        assert lease_of(server, b"/copy/shop/port")["grantedTTL"] == "600"


@pytest.mark.ci
def test_v3_dumps_pass_between_the_ui_and_vardctl_with_their_leases(
    cluster: Cluster, page: Page, tmp_path: Path
) -> None:
    server = cluster.servers[0]
    lease = call_v3(server, "lease/grant", {"TTL": 600})["ID"]
    leased = {b"/dumped/a\\x41": b"\0\xff", b"/dumped/\xff": "größe".encode()}
    for key, stored in leased.items():
        put_v3(server, key, stored, lease=lease)
    put_v3(server, b"/dumped/plain", b"")
    page.evaluate("location.hash = '#prefix/%2Fdumpe'")
    expect(page.locator("#keys-v3 h2.path")).to_have_text("/dumpe")
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    download.value.save_as(tmp_path / "ui.json")

    def check_restored() -> None:
        for key, stored in leased.items():
            assert value_v3(server, key) == stored
            restored = lease_of(server, key)
            assert restored["ID"] == lease
            assert 400 < int(restored["TTL"]) <= 600
        call_v3(server, "lease/revoke", {"ID": lease})

    (tmp_path / "vardctl.json").write_text(run(server, "dump", "--v3", "/dumped/").out)
    call_v3(server, "lease/revoke", {"ID": lease})
    loaded = run(server, "load", str(tmp_path / "ui.json"))
    assert loaded.status == 0, loaded.err
    check_restored()
    dialog = start_import(page, tmp_path / "vardctl.json")
    expect(dialog).to_contain_text("2 new, 0 changed, 1 unchanged")
    finish_import(dialog)
    check_restored()


def test_an_export_has_the_keys_of_a_lease_that_ends_meanwhile(cluster, page):
    server = cluster.servers[0]
    old, new = (call_v3(server, "lease/grant", {"TTL": 600})["ID"] for _ in range(2))
    for key in (b"/moving/deleted", b"/moving/detached", b"/moving/key"):
        put_v3(server, key, b"1", lease=old)
    page.evaluate("location.hash = '#prefix/%2Fmovin'")
    expect(page.locator("#keys-v3 h2.path")).to_have_text("/movin")

    def replace_lease(route):
        put_v3(server, b"/moving/key", b"1", lease=new)
        put_v3(server, b"/moving/detached", b"1")
        call_v3(server, "lease/revoke", {"ID": old})
        route.continue_()

    page.route("**/lease/timetolive", replace_lease, times=1)
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    dump = json.loads(download.value.path().read_text())
    ttls = {lease["id"]: lease["ttl"] for lease in dump["leases"]}
    deleted, detached, moved = (ttls.get(node.get("lease")) for node in dump["nodes"])
    assert (deleted, detached, moved > 400) == (1, None, True)


def test_an_import_grants_a_lease_again_that_ends_meanwhile(cluster, page, tmp_path):
    server = cluster.servers[0]
    nodes = [{"key": "/brief/key", "value": "1", "lease": "7"}]
    leases = [{"id": "7", "ttl": 600}]
    dump = write_dump(tmp_path / "dump.json", api=3, key="/brief", leases=leases, nodes=nodes)
    page.evaluate("location.hash = 'v3'")

    def end_lease(route):
        response = route.fetch()
        call_v3(server, "lease/revoke", {"ID": 7})
        route.fulfill(response=response)

    page.route("**/lease/grant", end_lease, times=1)
    finish_import(start_import(page, dump))
    assert lease_of(server, b"/brief/key")["ID"] == "7"


def test_a_bad_file_is_rejected_with_its_cause(page: Page, tmp_path: Path) -> None:
    page.keyboard.press("2")
    for fields, cause in (
        ({"api": 3, "nodes": []}, "import it under v3"),
        ({"nodes": [{"key": "/ab", "value": ""}]}, "/ab is not below /a"),
        ({"nodes": [{"key": "/a/b"}]}, "Node 1 has no value"),
    ):
        start_import(page, write_dump(tmp_path / "bad.json", key="/a", **fields))
        expect(page.get_by_role("alert")).to_contain_text(cause)


def test_renaming_a_v3_key_leaves_longer_keys_alone(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    lease = call_v3(server, "lease/grant", {"TTL": 600})["ID"]
    for key in (b"pear", b"pearl"):
        put_v3(server, key, key, lease=lease)
    view = open_v3(page, "pear")
    view.get_by_role("button", name="Copy or rename").click()
    page.get_by_label("New name").fill("plum")
    page.get_by_role("button", name="Rename", exact=True).click()
    expect(view.locator("h2.path")).to_have_text("plum")
    values = [value_v3(server, key) for key in (b"pear", b"pearl", b"plum", b"pluml")]
    assert values == [None, b"pearl", b"pear", None]
    assert lease_of(server, b"plum")["ID"] == lease


def test_enter_renames_a_key(cluster: Cluster, page: Page) -> None:
    server = cluster.servers[0]
    put(server, "/entered", "1")
    open_key(page, "/entered")
    press(page, "Copy or rename")
    page.get_by_label("New name").fill("/renamed-by-enter")
    page.keyboard.press("Enter")
    expect(page.locator("h2.path")).to_have_text("/renamed-by-enter")
    assert [value(server, key) for key in ("/entered", "/renamed-by-enter")] == [None, "1"]


def test_the_preview_of_an_import_shows_the_ttls_that_it_sets_and_removes(
    cluster: Cluster, page: Page, tmp_path: Path
) -> None:
    put(cluster.servers[0], "/timed/old", "1", "ttl=6000")
    nodes = [{"key": "/timed/old", "value": "2"}, {"key": "/timed/new", "value": "3", "ttl": 90}]
    page.keyboard.press("2")
    dialog = start_import(page, write_dump(tmp_path / "timed.json", key="/timed", nodes=nodes))
    lines = (
        r"/timed/old +1 +\(TTL [56],\d{3} s\)[\s+]*/timed/old +2[\s+]*/timed/new +3 +\(TTL 90 s\)"
    )
    expect(dialog.locator(".plan")).to_contain_text(re.compile(lines))


def test_a_preview_has_one_line_for_each_key(page: Page, tmp_path: Path) -> None:
    nodes = [{"key": "/lines", "value": "a\n+ /other  b"}]
    page.keyboard.press("2")
    plan = start_import(page, write_dump(tmp_path / "lines.json", key="/", nodes=nodes))
    expect(plan).to_contain_text(re.compile(r"/lines +a \+ /other"))
