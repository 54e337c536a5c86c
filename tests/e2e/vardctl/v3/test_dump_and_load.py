"""Checks that v3 keys and their leases survive `dump` and `load`."""

import json

import pytest

from vard_http._migration.plan import Step
from vard_http._vardctl.apis.dump_format import DocumentError, parse_file
from vard_http._vardctl.apis.v3.dump_format import DumpedKey, DumpedLease, v3_document_of
from vard_http._vardctl.apis.v3.leases import LeaseTtls
from vard_http._vardctl.apis.v3.loader import Loader
from vard_http._vardctl.apis.v3.ranges import Snapshot
from vard_http.client._tree import TreeEntry
from vard_http.client.v3._batches import MAX_BATCH_WRITES
from vard_http.client.v3.keys import PAGE_KEYS


def dump_file(nodes, **header):
    fields = {"format": "vardctl-dump", "version": 1, "key": "", **header, "nodes": nodes}
    return json.dumps(fields).encode()


def contents(client):
    return {kv.key: (kv.value, kv.lease) for kv in client.range("")}


@pytest.mark.ci
@pytest.mark.parametrize("file_format", ["json", "yaml"])
def test_binary_keys_and_shared_leases_round_trip(vardctl, client, file_format, tmp_path):
    shared, other = client.grant(600), client.grant(6000)
    client.put(b"\x00\xff//", bytes(range(256)), lease=shared)
    client.put("a/../b/", "", lease=shared)
    client.put("a", "\x1b\r\n", lease=other)
    client.put("forever", "1")
    before = contents(client)
    file = tmp_path / f"dump.{file_format}"
    assert vardctl(f"dump --v3 -o {file}").err == f"{file}: 4 keys\n"
    client.revoke(shared)
    client.revoke(other)
    client.delete("forever")

    assert vardctl(f"load {file}").status == 0
    assert contents(client) == before
    assert 0 < client.time_to_live(shared).ttl <= 600 < client.time_to_live(other).ttl
    assert vardctl(f"load {file}").err == "0 to create, 0 to change, 0 to remove, 4 unchanged\n"
    assert "load it with --v3" in vardctl(f"load --v2 {file}").err


@pytest.mark.ci
def test_a_dump_has_the_keys_of_leases_that_end_meanwhile(vardctl, client, monkeypatch):
    old, new = client.grant(600), client.grant(6000)
    for key in ("moved", "detached", "deleted"):
        client.put(key, "old", lease=old)
    ttl_of = LeaseTtls.of

    def end_lease_first(self, lease):
        monkeypatch.undo()
        client.put("moved", "new", lease=new)
        client.put("detached", "new")
        client.revoke(old)
        return ttl_of(self, lease)

    monkeypatch.setattr(LeaseTtls, "of", end_lease_first)
    result = vardctl("dump --v3")

    keys = v3_document_of(parse_file(result.out.encode())).keys
    assert [entry.value for entry in keys.values()] == [b"old"] * 3
    assert keys[b"deleted"].lease == (old, 1)
    assert keys[b"detached"].lease is None
    assert keys[b"moved"].lease.id == new
    assert keys[b"moved"].lease.ttl > 600
    assert result.err.startswith("1 lease ended during the dump")


@pytest.mark.parametrize("lease_id", [0, 7])
def test_a_lease_that_ends_between_two_batches_is_granted_again(client, lease_id):
    entry = DumpedKey(b"v", DumpedLease(lease_id, 600))
    wanted = {b"%03d" % number: entry for number in range(MAX_BATCH_WRITES + 2)}
    steps = [Step("create", key, TreeEntry(b"v")) for key in wanted]
    results = Loader(client, wanted).execute(steps)
    next(results)
    client.revoke(*client.leases())
    assert not any(result.error for result in results)
    assert list(contents(client)) == list(wanted)[MAX_BATCH_WRITES:]


def test_more_keys_than_a_page_or_a_transaction_holds_are_copied(vardctl, client):
    nodes = [{"key": f"/{number:03}", "value": "v"} for number in range(450)]
    assert vardctl("load --to /copy", stdin=dump_file(nodes, api=3, key="/")).status == 0
    dumped = json.loads(vardctl("dump --v3 /copy").out)["nodes"]
    assert dumped == [{**node, "key": "/copy" + node["key"]} for node in nodes]


def test_the_modes_decide_about_existing_keys(vardctl, client):
    for key in ("app/a", "app/extra", "apple"):
        client.put(key, "old")
    file = dump_file([{"key": "app/a", "value": "new"}], api=3, key="app")
    assert vardctl("load", stdin=file).status == 4
    assert (
        vardctl("load --mode replace --dry-run", stdin=file).out
        == "change app/a\nremove app/extra\n"
    )
    assert vardctl("load --mode overwrite", stdin=file).status == 0
    assert [kv.value for kv in client.range("")] == [b"new", b"old", b"old"]
    assert vardctl("load --mode replace", stdin=file).status == 0
    assert list(contents(client)) == [b"app/a", b"apple"]


def test_a_v2_dump_loads_into_v3_with_leases_for_its_ttls(vardctl, client):
    nodes = [
        {"key": "/d", "dir": True, "ttl": 600},
        {"key": "/d/k", "value": "1"},
        {"key": "/plain", "value": "2"},
    ]
    assert vardctl("load --v3", stdin=dump_file(nodes, key="/")).status == 0
    (lease,) = client.leases()
    assert contents(client) == {b"/d/k": (b"1", lease), b"/plain": (b"2", 0)}


def test_a_concurrent_write_fails_only_its_own_step(client):
    wanted = {key: DumpedKey(b"file") for key in (b"a", b"b", b"c")}
    client.put("b", "theirs")
    steps = [Step("create", key, TreeEntry(b"file")) for key in wanted]
    results = list(Loader(client, wanted).execute(steps))
    assert [result.step.path for result in results if result.error] == [b"b"]
    assert [kv.value for kv in client.range("")] == [b"file", b"theirs", b"file"]


@pytest.mark.parametrize(
    ("file", "message"),
    [
        (dump_file([{"key": "k", "value": "", "lease": "1"}]), "not in `leases`"),
        (dump_file([], leases=[{"id": "x", "ttl": 1}]), "hexadecimal"),
        (dump_file([], leases=[{"id": "1", "ttl": 0}]), "at least 1"),
        (dump_file([{"key": "apple", "value": ""}], key="app"), "not below app"),
        (dump_file([{"key": "k", "value": ""}] * 2), "duplicate"),
        (dump_file([], api=4), "unsupported API 4"),
    ],
)
def test_an_invalid_file_is_rejected(file, message):
    with pytest.raises(DocumentError, match=message):
        v3_document_of(parse_file(file))


@pytest.mark.parametrize("file_format", ["json", "yaml"])
def test_a_dump_writes_each_page_at_once_and_a_failed_one_cannot_be_loaded(
    vardctl, client, monkeypatch, tmp_path, file_format
):
    nodes = [{"key": f"/{number:03}", "value": "v"} for number in range(PAGE_KEYS + 1)]
    assert vardctl("load", stdin=dump_file(nodes, api=3, key="/")).status == 0
    read_page = Snapshot._next_page

    def compact_before_the_second_page(snapshot, pager, *, is_later):
        if is_later:
            client.compact(client.put("other", "v"))
        return read_page(snapshot, pager, is_later=is_later)

    monkeypatch.setattr(Snapshot, "_next_page", compact_before_the_second_page)
    result = vardctl(f"dump --v3 / --format {file_format}")
    assert (result.status, nodes[-2]["key"] in result.out) == (4, True)
    assert "cut short" in vardctl("load --mode replace", stdin=result.out.encode()).err
    file = tmp_path / "dumps" / "old"
    file.parent.mkdir()
    file.write_text("earlier")
    assert vardctl(f"dump --v3 / --format {file_format} -o {file}").status == 4
    assert [each.read_text() for each in file.parent.iterdir()] == ["earlier"]
