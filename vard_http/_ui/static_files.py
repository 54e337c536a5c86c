"""Loads the web UI's files from `static/` and adds their security headers."""

import re
from html import escape
from pathlib import Path
from typing import Final

from vard_http._api.common.request import (
    Headers,
    Response,
)
from vard_http._statemachine import Cluster

_CONTENT_TYPES: Final = {
    ".html": b"text/html; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".svg": b"image/svg+xml",
}
_BROWSABLE_URL: Final = re.compile(r"https?://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\]):[0-9]+")
_INDEX: Final = b"index.html"
_MEMBERS_PLACEHOLDER: Final = b"{{members}}"

_CONTENT_SECURITY_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self';"
    " connect-src {}; base-uri 'none'; form-action 'none'; frame-ancestors 'none';"
    " require-trusted-types-for 'script'; trusted-types 'none'"
)


def index_page(cluster: Cluster, path: bytes) -> Response:
    """Returns index.html with a policy that lets it connect to its origin and to the members.

    Its links are relative to the request's `path`, because a proxy may have removed a prefix.
    """
    listed = {url for member in cluster.members.values() for url in member.client_urls}
    urls = " ".join(sorted(filter(_BROWSABLE_URL.fullmatch, listed)))
    policy = _CONTENT_SECURITY_POLICY.format(f"'self' {urls}".strip())
    body = _SOURCES[_INDEX].replace(_MEMBERS_PLACEHOLDER, escape(urls).encode())
    body = body.replace(b'="/ui/', b'="./' if path.endswith(b"/") else b'="./ui/')
    return Response(200, _headers(_INDEX, (b"Content-Security-Policy", policy.encode())), body)


def _headers(name: bytes, *more: tuple[bytes, bytes]) -> Headers:
    suffix = name[name.rindex(b".") :].decode()
    return (
        (b"Cache-Control", b"no-cache"),
        *more,
        (b"Content-Type", _CONTENT_TYPES[suffix]),
        (b"Cross-Origin-Resource-Policy", b"same-origin"),
        (b"Referrer-Policy", b"no-referrer"),
        (b"X-Content-Type-Options", b"nosniff"),
        (b"X-Frame-Options", b"DENY"),
    )


_SOURCES: Final = {
    file.name.encode(): file.read_bytes() for file in Path(__file__).with_name("static").iterdir()
}

FILES: Final = {
    name: Response(200, _headers(name), source)
    for name, source in _SOURCES.items()
    if name != _INDEX
}
"""Maps the name of each static file except index.html to its response."""
