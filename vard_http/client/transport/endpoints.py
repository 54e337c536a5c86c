"""Tracks the client URLs of the members and the order in which to try them."""

from collections.abc import Sequence
from urllib.parse import quote, urlsplit

DEFAULT_ENDPOINTS = ("http://127.0.0.1:2379",)

DEFAULT_TLS_ENDPOINT = "https://127.0.0.1:2379"
"""etcdctl connects to this if it has TLS options but no endpoints."""


class Endpoints:
    """Holds the client URLs of members. The one that responded last is tried first.

    `host:port` stands for an https URL if `tls` is true, and otherwise for an http URL. Anything
    else that is not `http(s)://host[:port][/path]` raises ValueError.
    """

    def __init__(self, urls: str | Sequence[str], *, tls: bool = False) -> None:
        self._tls = tls
        self._preferred = ""
        self.replace(urls)

    def order(self) -> tuple[str, ...]:
        """Returns all URLs in the order in which to try them. Any thread may call this."""
        urls = self.urls  # read once, because another thread may replace it
        preferred = self._preferred
        start = urls.index(preferred) if preferred in urls else 0
        return urls[start:] + urls[:start]

    def normalize(self, url: str) -> str:
        """Returns `url` in the form that `urls` has. Raises ValueError."""
        return normalize_endpoint(url, tls=self._tls)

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
        self.urls: tuple[str, ...] = tuple(dict.fromkeys(map(self.normalize, listed)))
        self._preferred = self.order()[0]


def normalize_endpoint(url: str, *, tls: bool = False) -> str:
    """Returns `url` with a scheme and without a trailing slash. Raises ValueError.

    As in etcdctl, `host:port` gets the scheme https if the client has TLS options, or else http.
    A path is where the API is mounted in another application.
    """
    text = url.strip().rstrip("/")
    _, colon, port = text.partition("/")[0].rpartition(":")
    if "://" not in text and colon and port.isdigit():
        text = f"{'https' if tls else 'http'}://{text}"
    parts = urlsplit(text)
    if "@" in (parts.netloc or text):  # The message leaves out the URL, which may have a password.
        raise ValueError("an endpoint has no user or password; give them separately")
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError(f"an endpoint is host:port or http(s)://host:port, not {url!r}")
    if "?" in text or "#" in text:
        raise ValueError(f"an endpoint has no query or fragment: {url!r}")
    _ = parts.port  # raises ValueError for an invalid port
    return text.removesuffix(parts.path) + quote(parts.path, safe="/%:@!$&'()*+,;=")
