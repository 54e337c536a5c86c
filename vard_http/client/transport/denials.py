"""Explains v2's error 110, which says neither who was refused nor what."""

import json
from base64 import b64decode
from urllib.parse import unquote

from vard_http._dial.validity import common_name_in
from vard_http._util.escapes import one_line
from vard_http.client.requests import Request

_KEYS_PATH = "/v2/keys"
_HISTORY_PATH = "/vard/history"


def describe_denial(request: Request, username: str | None, certificate: bytes) -> str:
    """Names the user, the key and the missing right. `certificate` is the client's, in PEM."""
    denial = f"may not {_access_of(request)}"
    if username is not None:
        return f"the user {one_line(username)} {denial}, or the password is wrong"
    if name := common_name_in(certificate):
        return f"the user {name} {denial}, or does not exist"
    return f"a client without a user {denial}"


def _access_of(request: Request) -> str:
    """Returns what a request needs, such as "read /a and all below it"."""
    path, _, query = request.target.partition("?")
    if path.endswith(_HISTORY_PATH) and _KEYS_PATH not in path:
        question = json.loads(request.body or b"")
        key = b64decode(question.get("key", "")).decode(errors="surrogateescape")
        right, is_recursive = "read", question.get("below", False)
    elif _KEYS_PATH in path:
        key = unquote(path.partition(_KEYS_PATH)[2], errors="surrogateescape")
        right = "read" if request.method in ("GET", "HEAD") else "write"
        is_recursive = "recursive=true" in query.split("&")
    else:
        return f"use {one_line(path)}"
    return f"{right} {one_line(key or '/')}{' and all below it' if is_recursive else ''}"
