"""Disturbs what a standby sends to its source, and what it gets back. Clients notice nothing.

These replace methods of the gRPC client, so all of the standby's own code runs.
"""

import asyncio
from contextlib import contextmanager
from unittest import mock

import prometheus_client
from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.oracle.steps import running_host
from tests.simulated.simulator.members.script import blocked_links
from vard_http._dial import dialing
from vard_http._dial.grpc import Call, CallFailed, Channel, Code
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode, encode
from vard_http._standby import source

CLIENT_PORT = 2379
PEER_PORT = 2380

UNUSED_ADDRESS = "127.0.8.2"
REFUSED = (UNUSED_ADDRESS, 1)
DROPPED = None

_WAIT_SECONDS = 5


def short_timeouts():
    return mock.patch.object(source, "TIMEOUT_SECONDS", 0.3)


class _Delay:
    def __init__(self):
        self.has_begun = False
        self.end = asyncio.Event()

    async def begun(self):
        for _ in range(_WAIT_SECONDS * 100):
            if not self.has_begun:
                await asyncio.sleep(0.01)
        require(self.has_begun, "liveness", "the standby has not sent the request")


@contextmanager
def delaying(request_type, matches=lambda _: True):
    """Keeps back the next such request until the block ends. Later ones overtake it."""
    delay = _Delay()
    send = Call.send

    async def send_late(call, request, **options):
        if type(request) is request_type and matches(request) and not delay.has_begun:
            delay.has_begun = True
            await delay.end.wait()
        await send(call, request, **options)

    try:
        with mock.patch.object(Call, "send", send_late):
            yield delay
    finally:
        delay.end.set()


def delaying_fence():
    return delaying(pb.AlarmRequest, lambda request: request.action == pb.AlarmAction.ACTIVATE)


def delaying_removal():
    return delaying(pb.AlarmRequest, lambda request: request.action == pb.AlarmAction.DEACTIVATE)


@contextmanager
def altering(response_type, alter):
    """`alter` returns what arrives in place of such a response, or None to drop it.

    A watch that is already waiting gets one more response unchanged.
    """
    receive_bytes = Call.receive_bytes

    async def receive_altered(call):
        while (message := await receive_bytes(call)) is not None:
            if not (is_active and call._response_type is response_type and running_host()):
                return message
            if (response := alter(decode(response_type, message))) is not None:
                return encode(response)
        return None

    is_active = True
    with mock.patch.object(Call, "receive_bytes", receive_altered):
        yield
    is_active = False


def lowering_revision(members):
    """These members of the source seem to have lost their last write."""
    ids = {host.replica.me for host in members}

    def lower(read):
        header = read.header
        return replace(read, header=replace(header, revision=header.revision - 1))

    return altering(
        pb.RangeResponse, lambda read: lower(read) if read.header.member_id in ids else read
    )


def filling_quota():
    return altering(pb.StatusResponse, lambda status: replace(status, dbSizeQuota=status.dbSize))


@contextmanager
def redirecting(hosts, destinations):
    """Acts on new connections from `hosts`, as a firewall or a forwarded port does.

    `destinations` maps an address and a port to others, to REFUSED or to DROPPED.
    """
    open_tcp = dialing.open_tcp

    async def open_redirected(address_info):
        *kind, address = address_info
        if running_host() in hosts:
            address = destinations.get(address, address)
        if address is DROPPED:
            await asyncio.Event().wait()
        return await open_tcp((*kind, address))

    with mock.patch.object(dialing, "open_tcp", open_redirected):
        yield


def refusing_calls():
    """As after a GOAWAY, the standby's open connections serve only their open streams."""
    call = Channel.call

    async def call_unless_standby(channel, *arguments, **options):
        if running_host():
            raise CallFailed(Code.UNAVAILABLE, "the server is closing the connection")
        return await call(channel, *arguments, **options)

    return mock.patch.object(Channel, "call", call_unless_standby)


def cut_off(world, hosts):
    """The standby then gets no response from these, which proves nothing."""
    return blocked_links(world, links_between(hosts, world.standby.hosts))


@contextmanager
def without_metrics(site):
    """Each check of a takeover reads them several times, at a tenth of the cost of a drill."""
    generate = prometheus_client.generate_latest

    def generate_elsewhere(collector):
        return b"" if running_host().site is site else generate(collector)

    with mock.patch.object(prometheus_client, "generate_latest", generate_elsewhere):
        yield


@contextmanager
def like_etcd_3_4(*, has_metrics):
    """That lacks AuthStatus, and shows its auth revision only in /metrics."""
    call = Channel.call

    async def call_known_method(channel, path, request, *arguments, **options):
        if type(request) is admin.AuthStatusRequest:
            raise CallFailed(Code.UNIMPLEMENTED, "unknown method AuthStatus")
        return await call(channel, path, request, *arguments, **options)

    def generate_auth_revision(_):
        revision = running_host().replica.mvcc.auth.revision
        return b"etcd_debugging_auth_revision %d\n" % revision if has_metrics else b""

    with (
        mock.patch.object(Channel, "call", call_known_method),
        mock.patch.object(prometheus_client, "generate_latest", generate_auth_revision),
    ):
        yield
