"""Finds the members of a new cluster through a v3 server (--discovery-endpoints).

The operator puts the cluster's size at `/_etcd/registry/TOKEN/_config/size`. Each member puts its
name and peer URLs at `/_etcd/registry/TOKEN/members/ID`, and watches that prefix until it has
enough keys. The keys that were created first are the cluster.
"""

import asyncio
import os
import posixpath
from contextlib import aclosing, closing
from typing import Final

from vard_http.client.v3.keys import prefix_range_end
from vard_http.config import Config
from vard_http.config.identity import format_id
from vard_http.dial.tls import Tls
from vard_http.net.tls.contexts import limit_versions
from vard_http.pb.administration import AuthenticateRequest, AuthenticateResponse
from vard_http.pb.messages import (
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from vard_http.pb.protobuf import DecodeError, decode
from vard_http.server.discovery.common import (
    DiscoveryError,
    Members,
    ServiceDown,
    Sleep,
    parse_registrations,
    parse_size,
    retry_delay_seconds,
)
from vard_http.server.discovery.grpc_client import CallFailed, Channel, ChannelSettings
from vard_http.statemachine.mvcc.errors import FAILED_PRECONDITION, INVALID_ARGUMENT
from vard_http.util.logger import Logger

log = Logger("discovery")

_MIN_KEEPALIVE_SECONDS: Final = 10.0
"""Go's gRPC client pings no more often either, because servers reject frequent pings."""


class Registry:
    """Registers a member under the discovery token, and waits for the others.

    `member` is the ID to register, or 0 for a process that only reads the list. The constructor
    raises DiscoveryError if a certificate file cannot be used.
    """

    def __init__(self, config: Config, member: int, sleep: Sleep = asyncio.sleep) -> None:
        self._config = config
        self._settings = _channel_settings(config)
        self._sleep = sleep
        self._failures = 0
        root = os.fsencode(posixpath.normpath(f"/_etcd/registry/{config.discovery_token}"))
        self._size_key = root + b"/_config/size"
        self._prefix = root + b"/members/"
        self._own_key = self._prefix + format_id(member).encode() if member else None

    async def members(self) -> Members:
        """Returns the cluster once it is complete. Raises DiscoveryError with etcd's message.

        As in etcd, it retries forever while no endpoint works.
        """
        while True:
            for endpoint in self._config.discovery_endpoints:
                try:
                    with closing(await Channel.open(endpoint, self._settings)) as channel:
                        return await self._join(channel)
                except (ServiceDown, DecodeError) as error:
                    log.warning("discovery service failed", endpoint=endpoint, error=str(error))
            self._failures += 1
            seconds = retry_delay_seconds(self._failures)
            log.warning("retry connecting to discovery service", backoff=f"{seconds}s")
            await self._sleep(seconds)

    async def _join(self, channel: Channel) -> Members:
        """Runs the protocol on one connection. Every step is safe to repeat on another."""
        await self._log_in(channel)
        size = await self._read_size(channel)
        admitted, revision = await self._read_admitted(channel, size)
        if self._own_key is not None:
            await self._register(channel, self._own_key)
            admitted, revision = await self._read_admitted(channel, size)
        if len(admitted) < size:
            admitted = await self._wait_for_peers(channel, size, len(admitted), revision)
        log.info(f"found {size} needed peer(s)")
        values = [kv.value.decode(errors="replace").strip() for kv in admitted]
        return parse_registrations(values, size, "discovery: invalid peer URL")

    async def _log_in(self, channel: Channel) -> None:
        name = self._config.discovery_user
        password = self._config.discovery_password
        if not password:
            name, _, password = name.partition(":")
        if not name:
            return
        request = AuthenticateRequest(name=name, password=password)
        try:
            response = await channel.call(
                "/etcdserverpb.Auth/Authenticate", request, AuthenticateResponse
            )
        except CallFailed as error:
            if error.code == INVALID_ARGUMENT:  # The name or the password is wrong.
                raise DiscoveryError(str(error)) from error
            if error.code != FAILED_PRECONDITION:  # That code means that auth is disabled.
                raise
        else:
            channel.token = response.token

    async def _read_size(self, channel: Channel) -> int:
        kvs, _ = await _read_range(channel, self._size_key)
        if not kvs:
            raise DiscoveryError("discovery: size key not found")
        return parse_size(kvs[0].value.decode(errors="replace"))

    async def _read_admitted(self, channel: Channel, size: int) -> tuple[list[KeyValue], int]:
        """Returns the first `size` registrations, and the revision at which they were read."""
        kvs, revision = await _read_range(channel, self._prefix, prefix_range_end(self._prefix))
        # Like etcd, this skips a value that is not NAME=URL.
        registrations = [kv for kv in kvs if b"=" in kv.value]
        admitted = sorted(registrations, key=lambda kv: kv.create_revision)[:size]
        is_excluded = self._own_key is not None and all(kv.key != self._own_key for kv in admitted)
        if len(admitted) == size and is_excluded:
            # This is not ClusterFull, because only v2 discovery falls back to a proxy.
            raise DiscoveryError("discovery: cluster is full")
        return admitted, revision

    async def _register(self, channel: Channel, key: bytes) -> None:
        config = self._config
        value = ",".join(f"{config.name}={url}" for url in config.initial_advertise_peer_urls)
        request = PutRequest(key=key, value=os.fsencode(value))
        await channel.call("/etcdserverpb.KV/Put", request, PutResponse)

    async def _wait_for_peers(
        self, channel: Channel, size: int, found: int, revision: int
    ) -> list[KeyValue]:
        """Reads the registrations after each change since `revision`, until there are `size`."""
        while True:
            log.info(f"found {found} peer(s), waiting for {size - found} more")
            await self._wait_for_change(channel, revision)
            admitted, revision = await self._read_admitted(channel, size)
            found = len(admitted)
            if found == size:
                return admitted

    async def _wait_for_change(self, channel: Channel, revision: int) -> None:
        """Returns when a registration has changed after `revision`."""
        create = WatchCreateRequest(
            key=self._prefix, range_end=prefix_range_end(self._prefix), start_revision=revision + 1
        )
        request = WatchRequest(create_request=create)
        watch = channel.stream("/etcdserverpb.Watch/Watch", request, WatchResponse)
        async with aclosing(watch):
            async for response in watch:
                if response.events:
                    return
                if response.canceled:
                    raise ServiceDown(f"the watch was cancelled: {response.cancel_reason}")
                self._failures = 0
        raise ServiceDown("the watch ended")


async def _read_range(channel: Channel, key: bytes, end: bytes = b"") -> tuple[list[KeyValue], int]:
    request = RangeRequest(key=key, range_end=end)
    response = await channel.call("/etcdserverpb.KV/Range", request, RangeResponse)
    revision = response.header.revision if response.header else 0
    return [decode(KeyValue, kv) for kv in response.kvs], revision


def _channel_settings(config: Config) -> ChannelSettings:
    """Translates the --discovery-* flags. Raises DiscoveryError if a file cannot be used."""
    tls = Tls(
        ca=config.discovery_cacert or None,
        cert=config.discovery_cert or None,
        key=config.discovery_key or None,
        verify=not config.discovery_insecure_skip_tls_verify,
    )
    try:
        context = tls.context()
    except (OSError, ValueError) as error:
        flags = "--discovery-cert, --discovery-key or --discovery-cacert"
        raise DiscoveryError(f"cannot use {flags}: {error}") from error
    context.set_alpn_protocols(["h2"])
    limit_versions(context, config.tls_min_version, config.tls_max_version)
    keepalive = _seconds(config.discovery_keepalive_time)
    return ChannelSettings(
        tls=context,
        prefers_tls=tls != Tls() or not config.discovery_insecure_transport,
        dial_seconds=_seconds(config.discovery_dial_timeout),
        request_seconds=_seconds(config.discovery_request_timeout),
        keepalive_seconds=keepalive and max(keepalive, _MIN_KEEPALIVE_SECONDS),
        keepalive_timeout_seconds=_seconds(config.discovery_keepalive_timeout),
    )


def _seconds(nanoseconds: int) -> float | None:
    """Converts a timeout, of which 0 means no limit."""
    return nanoseconds / 1e9 if nanoseconds > 0 else None
