"""This module tracks the client URLs of the members and the order in which to try them."""

from collections.abc import Sequence
from urllib.parse import urlsplit

DEFAULT_ENDPOINTS = ("http://127.0.0.1:2379",)


class Endpoints:
    """Endpoints holds the client URLs of members. The one that responded last is tried first.

    It raises ValueError for a URL that is not `http(s)://host[:port]`.
    """

    def __init__(self, urls: str | Sequence[str]) -> None:
        self._preferred = ""
        self.replace(urls)

    def order(self) -> tuple[str, ...]:
        """Returns all URLs in the order in which to try them. Any thread may call this."""
        urls = self.urls  # read once, because another thread may replace it
        preferred = self._preferred
        start = urls.index(preferred) if preferred in urls else 0
        return urls[start:] + urls[:start]

    def prefer(self, url: str) -> None:
        """Tries `url` first from now on, if it is one of the endpoints."""
        if url in self.urls:
            self._preferred = url

    def avoid(self, url: str) -> None:
        """Moves `url` to the end of the order if it is currently first."""
        first, *others = self.order()
        if url == first and others:
            self._preferred = others[0]

    def replace(self, urls: str | Sequence[str]) -> None:
        """Replaces the URLs. The preferred one stays first if it is among the new ones."""
        listed = urls.split(",") if isinstance(urls, str) else urls
        if not listed:
            raise ValueError("at least one endpoint is needed")
        self.urls: tuple[str, ...] = tuple(dict.fromkeys(map(normalize_endpoint, listed)))
        self._preferred = self.order()[0]


def normalize_endpoint(url: str) -> str:
    """Returns `url` without a trailing slash. Raises ValueError unless it is http(s)://host:port."""
    text = url.strip().rstrip("/")
    parts = urlsplit(text)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError(f"an endpoint is http://host:port or https://host:port, not {url!r}")
    if parts.path or parts.query or parts.fragment or "@" in parts.netloc:
        raise ValueError(f"an endpoint has no path, query or user: {url!r}")
    _ = parts.port  # raises ValueError for an invalid port
    return text


# Earlier releases used these names, and programs may still import them.
checked = normalize_endpoint
