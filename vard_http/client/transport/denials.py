"""Explains v2's error 110, which says neither who was refused nor what."""

from urllib.parse import unquote

from vard_http._dial.validity import common_name_in
from vard_http._util.escapes import one_line
from vard_http.client.requests import Request

_KEYS_PATH = "/v2/keys"


def describe_denial(request: Request, username: str | None, certificate: bytes) -> str:
    """Names the user, the key and the missing right. `certificate` is the client's, in PEM."""
    path, _, query = request.target.partition("?")
    key = unquote(path.partition(_KEYS_PATH)[2], errors="surrogateescape") or "/"
    right = "read" if request.method in ("GET", "HEAD") else "write"
    scope = " and all below it" if "recursive=true" in query.split("&") else ""
    denial = f"may not {right} {one_line(key)}{scope}"
    if username is not None:
        return f"the user {one_line(username)} {denial}, or the password is wrong"
    if name := common_name_in(certificate):
        return f"the user {name} {denial}, or does not exist"
    return f"a client without a user {denial}"
