"""Clients that send a request and leave before its response, in each protocol and way."""

import asyncio
import contextlib
import socket
import ssl
import struct
from math import inf
from unittest import mock

import h2.connection

from tests.harness.clients.wire import FORM, request_bytes
from vard_http._listener.fairness import queues
from vard_http._listener.fairness.scheduler import FairScheduler

TLS = {"auto_tls": True, "listen_client_urls": "https://127.0.0.1:0"}


def count_waiting(api, lane):
    clients = api.member.service.fairness._clients.items()
    flows = [flow for (_, each), client in clients if each == lane for flow in client.flows]
    return sum(len(flow.waiting) for flow in flows)


@contextlib.contextmanager
def full_window(api):
    """Makes all requests wait for their turn, as under overload."""
    fairness = api.member.service.fairness
    fairness.timeout_seconds = inf
    with (
        mock.patch.object(FairScheduler, "_update_limits"),
        mock.patch.object(queues, "RESERVE", 0),
        mock.patch.multiple(fairness, capacity=0, bulk_capacity=0, window=0),
    ):
        yield


def as_http1(api, requests):
    return b"".join(
        request_bytes(method, api.prefix + target, {"Content-Type": FORM}, body)
        for method, target, body in requests
    )


def as_http2(api, requests):
    client = h2.connection.H2Connection()
    client.initiate_connection()
    for method, target, body in requests:
        stream = client.get_next_available_stream_id()
        pseudo = {":method": method, ":scheme": "http", ":path": target, ":authority": "localhost"}
        client.send_headers(stream, [*pseudo.items(), ("content-type", FORM)])
        client.send_data(stream, body[:16_000], end_stream=True)
    return client.data_to_send()


def unverified_context():
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def send(api, data):
    context = unverified_context() if api.origin.scheme == "https" else None
    _, writer = await asyncio.open_connection(api.origin.host, api.origin.port, ssl=context)
    writer.write(data)
    return writer


def close(writer):
    writer.close()


def reset(writer):
    no_linger = struct.pack("ii", 1, 0)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, no_linger)
    writer.transport.abort()
