"""Finds the members of a new cluster through a v3 server (--discovery-endpoints).

The operator puts the cluster's size at `/_etcd/registry/TOKEN/_config/size`. Each member puts its
name and peer URLs at `/_etcd/registry/TOKEN/members/ID`, and watches that prefix until it has
enough keys. The keys that were created first are the cluster.
"""

import asyncio
import os
import posixpath
from contextlib import closing
from typing import Final

from vard_http._config import Config
from vard_http._config.identity import format_id
from vard_http._config.urls import split_endpoint
from vard_http._dial.grpc import CallFailed, Channel, ChannelSettings, Code
from vard_http._dial.tls import Tls
from vard_http._listener.tls.contexts import limit_versions
from vard_http._protobuf.administration import AuthenticateRequest, AuthenticateResponse
from vard_http._protobuf.messages import (
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from vard_http._protobuf.protobuf import DecodeError, decode
from vard_http._server.discovery.common import (
    DiscoveryError,
    Members,
    ServiceDown,
    Sleep,
    parse_registrations,
    parse_size,
    retry_delay_seconds,
)
from vard_http._util.logger import Logger
from vard_http.client.v3.keys import prefix_range_end

log = Logger("discovery")

_MAX_MESSAGE_BYTES: Final = 4 << 20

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
                url = _url(endpoint, self._config)
                try:
                    with closing(await Channel.open(url, self._settings)) as channel:
                        return await self._join(channel)
                except (CallFailed, ServiceDown, DecodeError) as error:
                    log.warning("discovery service failed", endpoint=endpoint, error=str(error))
            self._failures += 1
            seconds = retry_delay_seconds(self._failures)
            log.warning("retry connecting to discovery service", backoff=f"{seconds}s")
            await self._sleep(seconds)

    async def _join(self, channel: Channel) -> Members:
        """Runs the protocol on one connection. Every step is safe to repeat on another."""
        # A server without a leader then ends a watch, so that another endpoint can be tried.
        channel.metadata["hasleader"] = "true"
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
            if error.code == Code.INVALID_ARGUMENT:  # The name or the password is wrong.
                raise DiscoveryError(str(error)) from error
            if error.code != Code.FAILED_PRECONDITION:  # That code means that auth is disabled.
                raise
        else:
            channel.metadata["token"] = response.token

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
        async with channel.stream("/etcdserverpb.Watch/Watch", WatchResponse) as watch:
            await watch.send(WatchRequest(create_request=create))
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


def _tls(config: Config) -> Tls:
    return Tls(
        ca=config.discovery_cacert or None,
        cert=config.discovery_cert or None,
        key=config.discovery_key or None,
        verify=not config.discovery_insecure_skip_tls_verify,
    )


def _url(endpoint: str, config: Config) -> str:
    """Returns the URL of a discovery endpoint.

    As in etcd, the flags decide about TLS for an endpoint without a scheme, and for `unix:`.
    """
    scheme, address = split_endpoint(endpoint)
    if _tls(config) != Tls() or not config.discovery_insecure_transport:
        scheme = {"": "https", "unix": "unixs"}.get(scheme, scheme)
    return f"{scheme or 'http'}://{address}"


def _channel_settings(config: Config) -> ChannelSettings:
    """Translates the --discovery-* flags. Raises DiscoveryError if a file cannot be used."""
    try:
        context = _tls(config).context()
    except (OSError, ValueError) as error:
        flags = "--discovery-cert, --discovery-key or --discovery-cacert"
        raise DiscoveryError(f"cannot use {flags}: {error}") from error
    limit_versions(context, config.tls_min_version, config.tls_max_version)
    keepalive = _seconds(config.discovery_keepalive_time)
    return ChannelSettings(
        tls=context,
        max_message_bytes=_MAX_MESSAGE_BYTES,
        dial_seconds=_seconds(config.discovery_dial_timeout),
        request_seconds=_seconds(config.discovery_request_timeout),
        keepalive_seconds=keepalive and max(keepalive, _MIN_KEEPALIVE_SECONDS),
        keepalive_timeout_seconds=_seconds(config.discovery_keepalive_timeout),
    )


def _seconds(nanoseconds: int) -> float | None:
    """Converts a timeout, of which 0 means no limit."""
    return nanoseconds / 1e9 if nanoseconds > 0 else None
