"""The addresses of the members, and which of them is asked first."""

from collections.abc import Sequence
from urllib.parse import urlsplit

DEFAULT_ENDPOINTS = ("http://127.0.0.1:2379",)


class Endpoints:
    """Client URLs of members. The one that answered last is asked first.

    Raises ValueError for what is no `http(s)://host[:port]`.
    """

    def __init__(self, urls: str | Sequence[str]) -> None:
        self._preferred = ""
        self.replace(urls)

    def order(self) -> tuple[str, ...]:
        """All of them, in the order in which to ask. Any thread may call it."""
        urls, preferred = self.urls, self._preferred
        start = urls.index(preferred) if preferred in urls else 0
        return urls[start:] + urls[:start]

    def prefer(self, url: str) -> None:
        """Ask `url` first from now on, if it is one of them."""
        if url in self.urls:
            self._preferred = url

    def avoid(self, url: str) -> None:
        """Ask the one behind `url` first, if `url` is the first."""
        first, *others = self.order()
        if url == first and others:
            self._preferred = others[0]

    def replace(self, urls: str | Sequence[str]) -> None:
        """Put others in their place; the preferred one stays if it is among them."""
        listed = urls.split(",") if isinstance(urls, str) else urls
        if not listed:
            raise ValueError("at least one endpoint is needed")
        self.urls: tuple[str, ...] = tuple(dict.fromkeys(map(normalize_endpoint, listed)))
        self._preferred = self.order()[0]


def normalize_endpoint(url: str) -> str:
    """`url` as it is compared: no slash at the end. Raises ValueError unless http(s)://host:port."""
    text = url.strip().rstrip("/")
    parts = urlsplit(text)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError(f"an endpoint is http://host:port or https://host:port, not {url!r}")
    if parts.path or parts.query or parts.fragment or "@" in parts.netloc:
        raise ValueError(f"an endpoint has no path, query or user: {url!r}")
    _ = parts.port  # raises ValueError for a port that is none
    return text
