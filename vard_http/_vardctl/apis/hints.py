"""Builds the hints for a key, lock or account that exists only in the other API.

A hint is optional, so any error while looking for the key just means that there is no hint.
"""

from contextlib import suppress
from typing import Literal

from vard_http._util.shell import shell_word
from vard_http._vardctl.apis.v3.ranges import KeyRange
from vard_http._vardctl.output.console import echo_error
from vard_http._vardctl.session import Session
from vard_http.client import ClientError, v3
from vard_http.client import accounts as v2_accounts
from vard_http.client._tree import path_of, text_of
from vard_http.client.requests import raw
from vard_http.client.v3 import accounts
from vard_http.client.v3.keys import read_page


def v3_key_hint(session: Session, key: str) -> str:
    """Returns a line break and a hint if v3 has `key` or keys below it, or an empty string."""
    if path_of(key) == b"/":  # the root of v2 stands for all keys
        has_keys = _v3_has_keys(session, *KeyRange.of_prefix(b""))
        return "\nv3 has keys: use --v3" if has_keys else ""
    for name in _spellings(key):
        if _v3_has_keys(session, name, b""):
            return f"\nv3 has the key {shell_word(name)}: use --v3"
        directory = name.rstrip(b"/") + b"/"
        if _v3_has_keys(session, *KeyRange.of_prefix(directory)):
            return f"\nv3 has keys below {shell_word(directory)}: use --v3"
    return ""


def v3_has_keys(session: Session) -> bool:
    """Returns whether v3 has any key, or does not let the user see that. Raises ClientError."""
    try:
        return bool(
            session.v3.call(read_page(*KeyRange.of_prefix(b""), 0, limit=1, keys_only=True)).keys
        )
    except v3.V3Missing:
        return False
    except v3.Refused:
        return True


def v3_lock_hint(session: Session, name: str) -> str:
    """Returns a hint if the v3 lock `name` has a holder, or an empty string."""
    for spelling in _spellings(name):
        if _v3_has_keys(session, *KeyRange.of_prefix(spelling + b"/")):
            return f"In v3, the lock {shell_word(spelling)} is held: use --v3"
    return ""


def v3_account_hint(session: Session, kind: Literal["user", "role"], name: str = "") -> str:
    """Returns a hint if v3 has this user or role, or without `name` any, or an empty string."""
    with suppress(ClientError):
        names = session.v3.call(accounts.users() if kind == "user" else accounts.roles())
        if name in names:
            return f"v3 has the {kind} {shell_word(name)}: use --v3"
        if names and not name:
            return f"v3 has {kind}s: use --v3"
    return ""


def v2_user_hint(session: Session, name: str) -> str:
    """Returns a hint if v2 has this user, or an empty string."""
    with suppress(ClientError):
        session.client.call(v2_accounts.user(name))
        return f"v2 has the user {shell_word(name)}: use --v2"
    return ""


def v3_auth_hint(session: Session) -> str:
    with suppress(ClientError):
        if session.v3.call(accounts.auth_enabled()):
            return "v3 has authentication enabled: use --v3"
    return ""


def print_hint(hint: str) -> None:
    if hint:
        echo_error(hint)


def v2_key_hint(session: Session, key: str) -> str:
    """Returns a line break and a hint if v2 has `key`, or an empty string."""
    path = path_of(key)
    if path != b"/":
        with suppress(ClientError):
            session.client.get(text_of(path), quorum=False)
            return f"\nv2 has the key {shell_word(path)}: use --v2"
    return ""


def _spellings(key: str) -> list[bytes]:
    """Returns the v3 keys that a user may mean. In v2, a leading slash makes no difference."""
    path = path_of(key)
    return [name for name in dict.fromkeys((raw(key), path, path[1:])) if name]


def _v3_has_keys(session: Session, first: bytes, end: bytes) -> bool:
    call = read_page(first, end, 0, limit=1, keys_only=True, serializable=True)
    try:
        return bool(session.v3.call(call).keys)
    except ClientError:
        return False
