"""Uses the code in vard_http/_compat/legacy/ as a program that was written for 0.7.0 does."""

import asyncio
import dataclasses
import json
import pkgutil
import sqlite3
from contextlib import aclosing, closing
from unittest import mock
from urllib.request import urlopen

import aiohttp
import msgspec
import pytest
from vard_http.backup.archive import TransferError
from vard_http.backup.directory import BackupDirectory, BackupFile, Draft
from vard_http.backup.etcd.database import (
    is_importable_hash,
    remove_costly_hashes,
    skipped_passwords_note,
)
from vard_http.backup.places.encryption import Recipients
from vard_http.backup.places.local import LocalDirectory
from vard_http.backup.places.transfer import Destination
from vard_http.ctl.apis.keyspace import Moment
from vard_http.ctl.apis.v3 import history
from vard_http.ctl.dump_format import read_document
from vard_http.net.fairness.demand import DEMAND
from vard_http.net.memory import MemoryBudget
from vard_http.pb import messages as pb
from vard_http.pb.administration import AuthUserAddRequest, UserAddOptions
from vard_http.server.discovery.grpc_client import CallFailed, Channel, ChannelSettings
from vard_http.server.v2_on_v3 import LocalV3Client
from vard_http.statemachine.mvcc.errors import StatusError
from vard_http.storage.files import mark_merged, wal_path
from vard_http.v2.on_v3.changes import first_change, open_watch
from vard_http.v3.backend.authorizer import Authorizer
from vard_http.v3.leases.lease_forwarding import PeerClient
from vard_http.v3.mvcc import commands, permissions
from vard_http.v3.mvcc.transactions import check_branch, choose_branch, compare_holds
from vard_http.v3.rpc.calls import LocalCall, service_methods
from vard_http.v3.rpc.local_stream import LocalStream
from vard_http.v3.services.health import health_methods
from vard_http.v3.services.member import MemberHost
from vard_http.v3.services.range_stream import range_stream_methods

from tests.harness.in_process.v3_store import Member
from vard_http.client import v3
from vard_http.client.requests import Call, json_request
from vard_http.client.v3.messages import read_response, to_base64
from vard_http.embed import Server
from vard_http.httpapi import history_queries
from vard_http.raft.messages import FollowerStatus

pytestmark = pytest.mark.smoke


@pytest.fixture
async def member():
    async with Server(shared_loop=True) as server:
        yield server.member


async def put(member, key):
    request = json_request("POST", "/v3/kv/put", {"key": to_base64(key)})
    response = await LocalV3Client(lambda: member.v3).call(Call(request, read_response))
    return int(response["header"]["revision"])


async def test_a_local_client_watches_a_prefix(member):
    client = LocalV3Client(lambda: member.v3)
    await put(member, b"/other/k")
    revision = await put(member, b"/app/k")
    assert await first_change(client, b"/app", after=1) == revision
    async with aclosing(open_watch(client, b"/app", after=1)) as lines:
        assert json.loads(await anext(lines))["result"]["created"]


async def test_a_member_host_serves_a_range_stream_and_reports_compactions(member):
    await put(member, b"k")
    with closing(MemberHost(member.replica, 1 << 20, 1 << 30, MemoryBudget())) as host:
        method = range_stream_methods(host, Authorizer(host))[b"/etcdserverpb.KV/RangeStream"]
        with closing(LocalStream(method, pb.RangeRequest(key=b"k"), ())) as stream:
            assert (await stream.read())[-1].range_response.count == 1
        compacted = asyncio.Event()
        host.when_compacted(compacted.set)
        await compacted.wait()


async def test_the_health_methods_report_serving():
    check = health_methods()[b"/grpc.health.v1.Health/Check"]
    response = await LocalCall({}, "").run(check.handle, pb.HealthCheckRequest())
    assert response.status == pb.ServingStatus.SERVING
    assert service_methods("my.Service", {"Check": check}) == {b"/my.Service/Check": check}


async def test_a_channel_takes_an_address_and_streams_the_responses_to_a_request():
    async with Server(shared_loop=True) as server:
        settings = ChannelSettings(prefers_tls=False, dial_seconds=None)
        address = server.endpoint.removeprefix("http://")
        with closing(await Channel.open(endpoint=address, settings=settings)) as channel:
            await channel.call("/etcdserverpb.KV/Put", pb.PutRequest(b"k"), pb.PutResponse)
            responses = channel.stream(
                "/etcdserverpb.KV/Range", pb.RangeRequest(b"k"), pb.RangeResponse, half_close=True
            )
            assert [each.count async for each in responses] == [1]
            channel.token = "\n"
            with pytest.raises(CallFailed, match="token"):
                await channel.call("/etcdserverpb.KV/Put", pb.PutRequest(b"k"), pb.PutResponse)


def test_a_backup_directory_takes_a_path_or_a_destination(tmp_path):
    with Server() as server, urlopen(f"{server.endpoint}/vard/backup") as response:
        backup = response.read()
    directory = BackupDirectory(tmp_path, "n1", 7, data_dir=tmp_path)
    assert directory.newest(now=2e9) is None
    with pytest.raises(OSError, match="needs the space"):
        directory.require_space(1, reserve=1 << 70)
    for time in (1_700_000_000.1234567, 1_700_000_001.1234567):
        draft = directory.create_draft()
        draft.write([backup[:10], backup[10:]])
        file = directory.publish(draft, time)
        draft.discard()
    assert directory.newest(now=time) == file
    directory.rotate(file, keep=1)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == {file.path: backup}

    destination = Destination(LocalDirectory(tmp_path), Recipients(()))
    assert BackupDirectory(destination, "n1", 7).newest(now_ns=2 * 10**18).name == file.path.name


def test_a_damaged_draft_is_rejected_and_leaves_no_file(tmp_path):
    draft = Draft(tmp_path / "partial")
    draft.write([b"no backup"])
    with pytest.raises(TransferError):
        draft.verify()
    draft.discard()
    assert not list(tmp_path.iterdir())


async def test_past_values_are_read_on_a_member_and_through_a_client():
    async with Server(shared_loop=True) as server:
        with v3.Client(server.endpoint) as client:
            await asyncio.to_thread(client.put, "k", "old")
            revision = (await asyncio.to_thread(client.get, "k")).revision
            await asyncio.to_thread(client.put, "k", "new")
            values = await asyncio.to_thread(history.values_at, client, b"k", Moment(revision))
        assert values == {b"k": b"old"}
        query = history_queries.HistoryQuery(b"k", then=revision)
        assert await history_queries.values_at(server.member.replica, query) == (values, ())


def test_a_dump_is_read():
    text = b"format: vardctl-dump\nversion: 1\nkey: /\nnodes: [{key: /k, value: v}]"
    assert read_document(text).tree[b"/k"].value == b"v"


@pytest.mark.parametrize("has_wal", [False, True])
def test_the_mark_stays_only_while_there_is_a_wal(tmp_path, has_wal):
    path = tmp_path / "vard.db"
    with closing(sqlite3.connect(path)) as database:
        database.execute("PRAGMA user_version = 1")
    if has_wal:
        wal_path(path).touch()
    mark_merged(path)
    with closing(sqlite3.connect(path)) as database:
        assert database.execute("PRAGMA user_version").fetchone() == (has_wal,)


def test_only_costly_hashes_are_removed():
    member = Member()
    users = member.applier.store.auth.users
    for name, cost in (("cheap", 14), ("costly", 15)):
        member.apply(AuthUserAddRequest(name, options=UserAddOptions(no_password=True)), user="")
        users[name].password = f"$2a${cost}${'a' * 53}".encode()
    assert remove_costly_hashes(member.applier) == [skipped_passwords_note(["costly"])]
    assert is_importable_hash(users["cheap"].password)
    assert users["costly"].password == b""


@pytest.mark.parametrize("range_end", [b"", b"z"])
def test_a_branch_is_chosen_first_and_checked_separately(range_end):
    member = Member()
    revisions, leases = member.applier.store.revisions, member.applier.store.leases
    compare = pb.Compare(key=b"k", range_end=range_end, target=pb.CompareTarget.VALUE, value=b"v")
    failing = pb.RequestOp(request_put=pb.PutRequest(b"k", lease=7))
    inner = pb.TxnRequest(compare=[compare], success=[failing])
    request = pb.TxnRequest(success=[pb.RequestOp(request_txn=inner)])
    assert not compare_holds(revisions, compare)
    check_branch(revisions, leases, choose_branch(revisions, request))

    member.apply(pb.PutRequest(b"k", b"v"))
    branch = choose_branch(revisions, request)
    assert branch.nested[0].succeeded
    with pytest.raises(StatusError, match="lease not found"):
        check_branch(revisions, leases, branch)


def test_only_grants_and_revocations_are_lease_changes():
    def change(request):
        return commands.lease_change(commands.encode_command(request, 1, ""), commands.KIND_V3)

    for request in (pb.LeaseGrantRequest(60, 7), pb.LeaseRevokeRequest(7)):
        assert change(request) == request
    assert change(pb.AlarmRequest()) is None


async def test_the_peer_port_tells_a_member_of_0_9_its_demand():
    async with Server(shared_loop=True) as server:
        url = server.member.config.initial_advertise_peer_urls[0] + DEMAND.path.decode()
        async with aiohttp.request("POST", url, data=b"null") as response:
            demand = msgspec.json.decode(await response.read(), type=DEMAND.reply_type)
    assert not demand.is_shared


def test_a_backup_file_takes_the_fields_of_0_7_and_of_0_8(tmp_path):
    old = BackupFile(1.5, tmp_path, 3)
    assert BackupFile(time=old.time, path=old.path, size=old.size) == (1.5, tmp_path, 3)
    new = BackupFile(1, "name", 3)
    assert BackupFile(time_ns=new.time_ns, name=new.name, size=new.size) == (1, "name", 3)
    assert all(isinstance(each, BackupFile) for each in (old, new))


def test_the_access_to_a_lease_has_its_keys():
    leases = {7: mock.Mock(keys={b"key"})}
    (access,) = permissions.required_access(pb.LeaseRevokeRequest(7), leases)
    assert access.keys == {b"key"}


async def test_the_old_methods_and_arguments_of_living_classes_work(member):
    await put(member, b"k")
    revisions = member.replica.mvcc.revisions
    first = revisions.newest(revisions.get(b"k"))
    assert revisions.before(next(revisions.since(await put(member, b"k")))) == first
    assert member.grpc_urls == member.client_urls
    assert not member.replica.v3.is_sweep_blocked
    with member.replica.v3.pause_sweeping():
        assert member.replica.v3.is_sweep_blocked
    await PeerClient(member.replica, lambda: None).close()
    await PeerClient(replica=member.replica, make_context=lambda: None).close()


def test_a_constructor_with_make_context_takes_no_further_arguments():
    relay = pkgutil.resolve_name("vard_http.ui.peer_relay:PeerRelay")
    relay(None, None)
    with pytest.raises(TypeError):
        relay(1, 2, 3)


@pytest.mark.parametrize(
    "path", ["backup.continuous.shipper:NotListed", "peer.handshake:HistoryClaim"]
)
def test_a_class_is_still_found_where_0_10_had_imported_it(path):
    assert isinstance(pkgutil.resolve_name(f"vard_http.{path}"), type)


async def test_the_middlewares_of_0_11_still_serve_the_application(aiohttp_client):
    old = pkgutil.resolve_name("vard_http.httpapi.app:")
    names = ("hide_errors", "check_host", "allow_origins", "check_route", "authorize")
    async with Server(shared_loop=True) as server:
        app = old.create_app(server.member)
        app.middlewares[:] = [getattr(old, name) for name in names]
        client = await aiohttp_client(app)
        created = await client.put("/v2/keys/k", data={"value": "v"})
        assert (await created.json())["node"]["value"] == "v"
        assert created.headers["Access-Control-Allow-Origin"] == "*"
        assert (await client.post("/v3/kv/put", json={"key": "YQ=="})).status == 200
        assert (await client.patch("/v2/keys/k")).status == 405


@pytest.mark.parametrize("count", range(12, 22))
@pytest.mark.parametrize("status", [None, FollowerStatus(1, 2)])
@pytest.mark.parametrize("is_of_0_10", [False, True])
def test_progress_takes_its_arguments_in_the_order_of_each_release(is_of_0_10, status, count):
    from vard_http.raft.progress import Progress

    names = [field.name for field in dataclasses.fields(Progress)]
    reports = {"status": status, "needs_heartbeat": True, "hint_term": 7}
    transfer = {"snapshot": "meta", "chunk": 3, "chunk_end": 4, "last_chunk_sent": True}
    transfer |= {"sent_at": 5, "chunks_sent": 6}
    later = reports | transfer if is_of_0_10 else transfer | reports
    given = [*zip(names[:12], range(12), strict=True), *later.items()][:count]
    progress = Progress(*(value for _, value in given))
    assert [(name, getattr(progress, name)) for name, _ in given] == given
