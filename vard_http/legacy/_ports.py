"""What server/ports.py had while gRPC could not share a port with aiohttp."""

from collections.abc import Sequence

from vard_http.config import Config


def grpc_only_urls(config: Config) -> Sequence[str]:
    """Returns --listen-grpc-urls, which no longer have a default."""
    return config.listen_grpc_urls
