"""Opens the gRPC channels of all tests."""

from pathlib import Path

import grpc

_OPTIONS = {
    # Otherwise channels share a connection and its reconnect backoff, even with those to an earlier
    # server on the same port.
    "grpc.use_local_subchannel_pool": 1,
    "grpc.enable_http_proxy": 0,
    "grpc.max_receive_message_length": -1,
}


def open_channel(target, *, tls_files=(), compression=None, **options):
    """Returns a channel with a connection of its own to `target`, an address or a loopback port.

    `tls_files` names the CA's file, and then optionally the client's key and certificate.
    `options` are grpcio's channel arguments, without the prefix "grpc.".
    """
    address = _address(target)
    if not tls_files:
        return grpc.insecure_channel(address, _arguments(options), compression)
    credentials = grpc.ssl_channel_credentials(*(Path(file).read_bytes() for file in tls_files))
    return grpc.secure_channel(address, credentials, _arguments(options), compression)


def open_async_channel(target, **options):
    """Works like `open_channel`, for asyncio and without TLS."""
    return grpc.aio.insecure_channel(_address(target), _arguments(options))


def _address(target):
    return f"127.0.0.1:{target}" if isinstance(target, int) else target


def _arguments(options):
    return list((_OPTIONS | {f"grpc.{name}": value for name, value in options.items()}).items())
