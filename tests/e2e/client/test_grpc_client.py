"""Our gRPC client against etcd and vard_http, with and without TLS, on both event loops.

etcd serves plain connections with gRPC's HTTP/2 server, and TLS with that of Go's library.
"""

import asyncio
import hashlib
import random
from contextlib import closing

import pytest
import uvloop

from tests.harness.clients import v3
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.servers.secure import Authority
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._dial.grpc import CallFailed, Channel, ChannelSettings, Code
from vard_http._dial.tls import Tls
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode

VALUE = random.Random(1).randbytes(1 << 20)


@pytest.fixture(scope="module", params=["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def service(request, tmp_path_factory):
    """Yields a server with auth enabled, its URLs by scheme, and root's certificate."""
    authority = Authority(tmp_path_factory.mktemp("tls"))
    endpoint = Endpoint()
    tls_port = lease_port()
    urls = {"http": endpoint.client_url, "https": f"https://127.0.0.1:{tls_port.port}"}
    flags = [
        f"--listen-client-urls={','.join(urls.values())}",
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
        "--bcrypt-cost=4",
    ]
    root = authority.issue("root")
    with Server(request.param, endpoint, extra_flags=flags) as server:
        server.start()
        v3.enable_auth(server)
        yield server, urls, Tls(authority.ca_file, root.cert_file, root.key_file)
    tls_port.release()


def put(channel, key, value=b"", **options):
    request = pb.PutRequest(key, value)
    return channel.call("/etcdserverpb.KV/Put", request, pb.PutResponse, **options)


async def values(channel, key, end=b""):
    request = pb.RangeRequest(key=key, range_end=end)
    response = await channel.call("/etcdserverpb.KV/Range", request, pb.RangeResponse)
    return [decode(pb.KeyValue, kv).value for kv in response.kvs]


async def concurrent_calls_get_their_own_responses(channel):
    async def round_trip(key):
        await put(channel, key, key)
        assert await values(channel, key) == [key]

    await asyncio.gather(*(round_trip(b"small/%d" % number) for number in range(300)))


async def large_messages_pass_an_unread_watch(channel):
    create = pb.WatchCreateRequest(key=b"large/", range_end=b"large0")
    async with channel.stream("/etcdserverpb.Watch/Watch", pb.WatchResponse) as watch:
        await watch.send(pb.WatchRequest(create_request=create))
        assert (await watch.receive()).created
        await asyncio.gather(*(put(channel, b"large/%d" % number, VALUE) for number in range(5)))
        assert await values(channel, b"large/", b"large0") == [VALUE] * 5
        events = []
        while len(events) < 5:
            events += (await watch.receive()).events
        await watch.send(pb.WatchRequest(create_request=create))
        assert (await watch.receive()).created


async def a_snapshot_arrives_whole_after_a_cancelled_one(channel):
    path = "/etcdserverpb.Maintenance/Snapshot"
    async with channel.stream(path, admin.SnapshotResponse) as cancelled:
        await cancelled.send(admin.SnapshotRequest(), last=True)
        assert await cancelled.receive()
    async with channel.stream(path, admin.SnapshotResponse) as call:
        await call.send(admin.SnapshotRequest(), last=True)
        file = b"".join([response.blob async for response in call])
    assert hashlib.sha256(file[:-32]).digest() == file[-32:]


async def an_error_fails_only_its_call(channel):
    *failures, success = await asyncio.gather(
        put(channel, b""),
        put(channel, b"k", 5 * VALUE),
        channel.call("/etcdserverpb.KV/Missing", pb.PutRequest(), pb.PutResponse),
        put(channel, b"k", metadata={"token": "wrong.1"}),
        put(channel, b"k"),
        return_exceptions=True,
    )
    assert [failure.code for failure in failures] == [
        Code.INVALID_ARGUMENT,
        Code.RESOURCE_EXHAUSTED,
        Code.UNIMPLEMENTED,
        Code.UNAUTHENTICATED,
    ]
    assert str(failures[0]) == "etcdserver: key is not provided"
    assert success.header.revision


@pytest.mark.ci
@pytest.mark.parametrize("loop", [asyncio, uvloop])
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_all_kinds_of_calls_share_a_connection(service, scheme, loop):
    server, urls, tls = service
    settings = ChannelSettings(
        tls=tls.context(), dial_seconds=None, request_seconds=TIMEOUT_SECONDS, window_bytes=1 << 18
    )

    async def run():
        with closing(await Channel.open(urls[scheme], settings)) as channel:
            if scheme == "http":  # With TLS, the certificate names the user.
                channel.metadata["token"] = v3.log_in(server, "root")
            await asyncio.gather(
                concurrent_calls_get_their_own_responses(channel),
                large_messages_pass_an_unread_watch(channel),
                a_snapshot_arrives_whole_after_a_cancelled_one(channel),
                an_error_fails_only_its_call(channel),
            )

    loop.run(run())


async def test_keepalive_notices_a_stopped_server(service):
    server, urls, _ = service
    settings = ChannelSettings(
        dial_seconds=None, keepalive_seconds=0.05, keepalive_timeout_seconds=0.05
    )
    with closing(await Channel.open(urls["http"], settings)) as channel:
        server.pause()
        try:
            for sent in (True, False):
                with pytest.raises(CallFailed, match="did not respond to a ping") as failure:
                    await put(channel, b"k")
                assert (failure.value.code, failure.value.sent) == (Code.UNAVAILABLE, sent)
        finally:
            server.resume()


async def test_an_untrusted_server_is_not_called(service):
    _, urls, _ = service
    with pytest.raises(CallFailed, match="certificate verify failed") as failure:
        await Channel.open(urls["https"], ChannelSettings(dial_seconds=None))
    assert not failure.value.sent
