"""The editor's safeguards: validation, diffs, masking, read-only mode."""

import re
from pathlib import Path

import pytest
import yaml
from playwright.sync_api import Page, expect

from tests.e2e.ui.steps import node, open_events, open_key, put, value
from tests.e2e.vardctl.dumps import read_document
from tests.harness.servers.cluster import Cluster
from vard_http.client._tree import TreeEntry

NUMBER = "12345678901234567890"  # more digits than a JavaScript number can hold


def test_a_json_value_is_validated_formatted_and_diffed_before_saving(
    cluster: Cluster, page: Page
) -> None:
    server = cluster.servers[0]
    put(server, "/app/limits.json", f'{{"users": 5, "id": {NUMBER}}}')
    field = open_key(page, "/app/limits.json")
    expect(field).not_to_be_editable()
    expect(page.get_by_text("JSON, well-formed")).to_be_visible()
    page.get_by_role("button", name="Edit", exact=True).click()
    field.fill(f'{{"users": , "id": {NUMBER}}}')
    expect(page.get_by_text("JSON: Unexpected token")).to_be_visible()
    field.fill(f'{{"users": 50, "id": {NUMBER}}}')
    page.get_by_role("button", name="Format").click()
    expect(page.get_by_label("Difference")).to_contain_text('+   "users": 50,')
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.locator(".message")).to_contain_text("Saved")
    expect(field).not_to_be_editable()
    assert value(server, "/app/limits.json") == f'{{\n  "users": 50,\n  "id": {NUMBER}\n}}'


YAML_DOCUMENTS = {
    "a:\n    b: 1 # why\n\n    # c\n    c:\n    -   x: |\n          2\n\n            3": True,
    "a: 1\nb: [1, 'x']\nc:\n- 'x: y'\n- http://x:1/": True,
    "a: 1\n  b: 2": False,
    "a:\n\tb: 2": False,
    "a:\n    b: 2\n  c: 3": False,
    "a: b: c": False,
    "a: 1\nb\nc: 3": False,
    "a: &x 1\nb: *x": None,
    "a: two\n  lines": None,
}
"""Maps YAML documents to whether they are valid, or to None if the UI does not check them."""


def test_yaml_validation_and_formatting_agree_with_pyyaml(page: Page) -> None:
    check_all = "async (texts) => texts.map((await import('/ui/yaml.js')).yaml)"
    for (text, is_valid), result in zip(
        YAML_DOCUMENTS.items(), page.evaluate(check_all, list(YAML_DOCUMENTS)), strict=True
    ):
        assert bool(result["problem"]) is (is_valid is False), text
        assert (result["formatted"] is not None) is (is_valid is True), text
        if is_valid:
            assert yaml.safe_load(result["formatted"]) == yaml.safe_load(text)
        elif is_valid is False:
            with pytest.raises(yaml.YAMLError):
                yaml.safe_load(text)


def test_secrets_are_masked_until_revealed(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/app/db-password", "hunter2")
    put(cluster.servers[0], "/app/db", "postgres://app:hunter2@db/app")
    field = open_key(page, "/app/db-password")
    expect(field).to_have_value(re.compile("^•+$"))
    expect(node(page, "db")).to_contain_text("••")
    expect(page.get_by_text("hunter2")).to_have_count(0)
    page.get_by_role("button", name="Show", exact=True).click()
    expect(field).to_have_value("hunter2")
    page.get_by_role("button", name="Hide", exact=True).click()
    expect(field).to_have_value(re.compile("^•+$"))


MASKED = {
    '{"a": "db", "password": "hunter2", "b": 1}': '{"a": "db", "password": "•", "b": 1}',
    '{"a": [{"apiKey": "hun\\"ter2"}]}': '{"a": [{"apiKey": "•"}]}',
    '{"credentials": {"x": ["hunter2}"]}, "b": 1}': '{"credentials": •, "b": 1}',
    '{"pwd": 1234, "b": 1}': '{"pwd": •, "b": 1}',
    '{"password":\n "hunter2"}': '{"password":\n "•"}',
    '{"truncated": 1, "password": "hun': '{"truncated": 1, "password": "•"',
    r'{"nested": "{\"password\": \"hunter2\"}"}': r'{"nested": "{\"password\": •',
    '{"name": "DB_PASSWORD", "value": "hunter2"}': '{"name": "DB_PASSWORD", "value": "•"}',
    "db:\n  password: hunter 2\n  host: db": "db:\n  password: •\n  host: db",
    "password: |\n  hunter2\n\n  more\nhost: db": "password: •\nhost: db",
    "passwords:\n- hunter2\nhost: db": "passwords:•\nhost: db",
    "- name: TOKEN\n  value: hunter2\n- name: b": "- name: TOKEN\n  value: •\n- name: b",
    "host=db password=hunter2": "host=db password=•",
    "<password>hunter2</password>": "<password>•",
    '{"url": "redis://:hun@ter/2@db:1/0"}': '{"url": "redis://:•@db:1/0"}',
    "postgres://app:hunte": "postgres://app:•",
    "-----BEGIN EC PRIVATE KEY-----\nhunter2": "-----BEGIN EC PRIVATE KEY-----•",
    r"k8s\x00\x0bDB_PASSWORD\x12\x07hunter2": r"k8s\x00\x0bDB_PASSWORD\x12•",
}
"""Maps values to how they are shown, with one bullet for the mask."""

UNMASKED = (
    '{"secretName": "tls", "token": null, "bypass": 1}',
    "http://db:2379/a@b http://[::1]:80 http://db:80",
    "Change your password soon",
)


def test_secrets_within_values_are_recognized(page: Page) -> None:
    mask_all = """async (values) => {
        const { masked } = await import("/ui/secrets.js");
        return values.map((value) => masked("/key", value).replace(/•+/g, "•"));
    }"""
    expected = MASKED | {text: text for text in UNMASKED}
    assert dict(zip(expected, page.evaluate(mask_all, list(expected)), strict=True)) == expected


def test_copy_and_export_give_a_masked_value_as_it_is(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/masked/password", "hunter2")
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    expect(open_key(page, "/masked/password")).to_have_value(re.compile("^•+$"))
    page.get_by_role("button", name="Copy", exact=True).click()
    expect(page.get_by_role("button", name="Copied")).to_be_visible()
    assert page.evaluate("navigator.clipboard.readText()") == "hunter2"
    page.evaluate("location.hash = 'keys/masked'")
    expect(page.locator("h2.path")).to_have_text("/masked")
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    tree = read_document(Path(download.value.path()).read_bytes()).tree
    assert tree[b"/masked/password"] == TreeEntry(b"hunter2")


def test_a_password_in_json_is_masked_in_events_history_and_diffs(
    cluster: Cluster, page: Page
) -> None:
    open_events(page)
    for host in ("db1", "db2"):
        put(cluster.servers[0], "/json/db", f'{{"db": {{"password": "hunter2", "at": "{host}"}}}}')
    expect(page.locator(".events")).to_contain_text("db2")
    page.keyboard.press("2")
    field = open_key(page, "/json/db")
    expect(field).to_have_value(re.compile('"•+", "at": "db2"'))
    page.get_by_role("list", name="History").get_by_role("listitem").first.click()
    difference = page.get_by_label("Difference")
    expect(difference).to_contain_text("db1")
    assert "hunter2" not in page.content()
    page.get_by_role("button", name="Reveal secrets").click()
    expect(difference).to_contain_text("hunter2")
    page.get_by_role("button", name="Hide", exact=True).click()
    expect(difference).not_to_contain_text("hunter2")
    page.get_by_role("button", name="Undo this change").click()
    expect(field).to_have_value(re.compile('"•+", "at": "db1"'))
    assert "hunter2" in (value(cluster.servers[0], "/json/db") or "")


def test_read_only_mode_persists_and_hides_all_writes(cluster: Cluster, page: Page) -> None:
    put(cluster.servers[0], "/kept", "x")
    page.get_by_role("button", name="Read only: off").click()
    page.reload()
    expect(page.get_by_role("button", name=re.compile("Add member|Make n"))).to_have_count(0)
    expect(open_key(page, "/kept")).to_have_value("x")
    page.locator("h2.path").click()
    for key in ("e", "n", "Delete"):
        page.keyboard.press(key)
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_role("button", name=re.compile("Edit|Delete|New key"))).to_have_count(0)
    page.get_by_role("button", name="Read only: on").click()
    expect(page.get_by_role("button", name="Edit", exact=True)).to_be_visible()


def test_a_directory_can_be_sorted_renamed_exported_and_imported(
    cluster: Cluster, page: Page, tmp_path: Path
) -> None:
    server = cluster.servers[0]
    for name, text in (("host", "db1"), ("port", "5432"), ("pool/size", "7")):
        put(server, f"/shop/{name}", text, "ttl=600" if name == "port" else "")
    open_key(page, "/shop")
    table = page.get_by_role("table").filter(has_text="Changed")
    names = table.get_by_role("link")
    expect(names).to_have_text(["host", "pool/", "port"])
    table.get_by_role("button", name="Changed").click()
    table.get_by_role("button", name="Changed").click()
    expect(names).to_have_text(["pool/", "port", "host"])
    page.get_by_label("Filter the table").fill("db1")
    expect(names).to_have_text(["host"])
    page.get_by_label("Filter the table").fill("")
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    download.value.save_as(tmp_path / "shop.json")
    tree = read_document((tmp_path / "shop.json").read_bytes()).tree
    assert tree[b"/shop/pool/size"] == TreeEntry(b"7")
    assert 500 < (tree[b"/shop/port"].ttl or 0) <= 600

    page.get_by_role("button", name="Copy or rename").click()
    page.get_by_label("New name").fill("/store")
    page.get_by_role("button", name="Rename", exact=True).click()
    expect(page.locator("h2.path")).to_have_text("/store")
    assert [value(server, f"/{name}/pool/size") for name in ("shop", "store")] == [None, "7"]

    put(server, "/store/host", "db2")
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Import").click()
    chooser.value.set_files(tmp_path / "shop.json")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("5 new, 0 changed")
    dialog.get_by_label("Into").fill("/store")
    dialog.get_by_label("Into").press("Tab")
    expect(dialog.get_by_label("Difference")).to_have_text(
        re.compile(r"^\s*- /store/host\s+db2\s+\+ /store/host\s+db1\s*$")
    )
    dialog.get_by_role("button", name="Import everything").click()
    expect(dialog).to_have_count(0)
    assert value(server, "/store/host") == "db1"
