"""Translates a /v2/keys request into a Get, Watch or Write (v2 contract 4, 5.1)."""

import contextlib
from collections.abc import Hashable
from typing import Final, final
from urllib.parse import unquote_to_bytes

import msgspec

from vard_http._api.v2.form import Form
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._gocompat.media_types import FORM_MEDIA_TYPE, check_media_type
from vard_http._gocompat.urls import UrlError, parse_uint64, unescape
from vard_http._listener import BrokenBody
from vard_http._statemachine import v2 as store
from vard_http._statemachine.v2 import Command, StoreError, errors

PREFIX: Final = b"/v2/keys"
METHODS: Final = (b"HEAD", b"GET", b"PUT", b"POST", b"DELETE")
MAX_FORM_BYTES: Final = 10 << 20

MAX_KEY_SEGMENTS: Final = 1024
"""Limits the depth of a key that is written, because each segment creates a directory that is much
larger than its name. etcd has no such limit.
"""


@final
class Get(msgspec.Struct, frozen=True):
    """Reads a node, linearizably if `quorum`."""

    path: bytes
    recursive: bool
    sorted: bool
    quorum: bool


class Watch(msgspec.Struct, frozen=True):
    """Waits for events from index `since` on, or for the next event if `since` is 0."""

    path: bytes
    recursive: bool
    stream: bool
    since: int
    client: Hashable = None
    """Stands for the user who was authorized, if that was required."""

    def of(self, client: Hashable) -> Watch:
        return msgspec.structs.replace(self, client=client)


@final
class Write(msgspec.Struct, frozen=True, gc=False):
    """Replicates a command. `brief` is the noValueOnSuccess parameter.

    `recursive` is the request's parameter, which is needed here only to check permissions.
    """

    command: Command
    brief: bool
    recursive: bool = False


Operation = Get | Watch | Write

_READ_METHODS: Final = (b"GET", b"HEAD")
_AMPERSAND, _PERCENT, _SEMICOLON = b"&%;"
_USUAL_FIELDS: Final = frozenset((b"value", b"ttl"))
_COMPARISONS: Final = frozenset((b"prevValue", b"prevIndex"))
_TOO_LARGE: Final = BrokenBody("http: POST too large")
_PARAMETERS: Final = frozenset(
    b"value ttl dir refresh prevExist prevIndex prevValue noValueOnSuccess"
    b" recursive sorted quorum wait waitIndex stream".split()
)
_UNUSED_BODY: Final = b"the body is not a form: send value=... as " + FORM_MEDIA_TYPE
_UNREAD_COMPARISON: Final = 'the body is not a form: send "prevValue" or "prevIndex" in the query'


def wants_form(method: bytes, content_type: bytes) -> bool:
    """Returns whether the body holds parameters (v2 contract 4.1)."""
    return method not in _READ_METHODS and check_media_type(content_type)[0] == FORM_MEDIA_TYPE


class KeysRequest(msgspec.Struct, frozen=True):
    """Holds what the head of a /v2/keys request says. It is cached together with the head."""

    method: bytes
    path: bytes
    """The whole decoded path of the URL."""
    key: bytes
    """The path of the node in the store."""
    query: bytes
    content_type: bytes
    read: Operation | None
    """The operation of a valid GET or HEAD, which depends on neither the body nor the time."""
    is_plain_put: bool
    """True for a form PUT without a query, whose key is too short to be too deep."""

    def for_key(self, name: bytes) -> KeysRequest:
        """Returns the same request for another key, whose clean path below /v2/keys is short."""
        key = KEYS_PREFIX + name
        read = self.read and msgspec.structs.replace(self.read, path=key)
        return KeysRequest(
            self.method, PREFIX + name, key, self.query, self.content_type, read, self.is_plain_put
        )


def parse_keys_head(method: bytes, path: bytes, query: bytes, content_type: bytes) -> KeysRequest:
    """Parses all that does not need the body. `path` is decoded, cleaned and below /v2/keys."""
    key = KEYS_PREFIX + path[len(PREFIX) :].rstrip(b"/")
    read: Operation | None = None
    if method in _READ_METHODS and not query:
        read = Get(key, False, False, False)
    elif method in _READ_METHODS:
        with contextlib.suppress(StoreError):  # `parse_operation` reports the error.
            read = _build_operation(method, key, _parse_form(method, query, b"", b""), 0)
    plain_put = (
        method == b"PUT"
        and not query
        and content_type == FORM_MEDIA_TYPE
        and len(key) <= MAX_KEY_SEGMENTS
    )
    return KeysRequest(method, path, key, query, content_type, read, plain_put)


def parse_operation(
    request: KeysRequest, body: bytes | BrokenBody, now: int, max_form_bytes: int = MAX_FORM_BYTES
) -> Operation:
    """Returns the operation of a request. `now` is in nanoseconds since 1970.

    Raises StoreError with index 0 for the first rule of v2 contract 4.3 that the request breaks.
    """
    if type(body) is bytes:
        if len(body) > max_form_bytes:
            body = _TOO_LARGE
        elif request.is_plain_put and (write := _parse_usual_put(request.key, body, now)):
            return write
    method = request.method
    key = request.key
    if method not in _READ_METHODS and key.count(b"/") > MAX_KEY_SEGMENTS + 1:
        raise StoreError(
            errors.INVALID_FIELD, b"the key has more than %d names" % MAX_KEY_SEGMENTS, 0
        )
    form = _parse_form(method, request.query, request.content_type, body)
    operation = _build_operation(method, key, form, now)
    if b"value" not in form.values and _loses_body(request, body, form):
        raise StoreError(errors.INVALID_FORM, _UNUSED_BODY, 0)
    return operation


def _parse_usual_put(key: bytes, body: bytes, now: int) -> Write | None:
    """Parses a valid form with a value, and perhaps a TTL. Returns None for any other form.

    This is a fast path. Searching for single bytes is many times faster than a regular expression.
    """
    value, _, ttl = body.partition(b"&")
    expires = None
    if ttl:
        if value.startswith(b"ttl="):
            value, ttl = ttl, value
        seconds = parse_uint64(ttl[4:]) if ttl.startswith(b"ttl=") else None
        if seconds is None or _AMPERSAND in value:
            return None
        expires = store.expiration(now, seconds)
    if not value.startswith(b"value=") or _SEMICOLON in value:
        return None
    value = value[6:].replace(b"+", b" ")
    if _PERCENT in value:
        try:
            value = unescape(value)
        except UrlError:
            return None
    return Write(store.Set(now, key, value, False, expires), False)


def _loses_body(request: KeysRequest, body: bytes | BrokenBody, form: Form) -> bool:
    """Returns whether a request without `value` would store an empty value instead of its body."""
    if request.method not in (b"PUT", b"POST") or body == b"":
        return False
    if form.flag(b"dir") or form.flag(b"refresh"):
        return False
    if isinstance(body, BrokenBody) or not wants_form(request.method, request.content_type):
        return True
    # curl declares any body as a form, so the type alone proves nothing.
    return _PARAMETERS.isdisjoint(Form(body, b"").values)


def _build_operation(method: bytes, path: bytes, form: Form, now: int) -> Operation:
    """Validates the parameters in etcd's order, which decides what error a client sees."""
    if method == b"PUT" and _USUAL_FIELDS.issuperset(form.values):
        value = form.values.get(b"value", b"")
        return Write(store.Set(now, path, value, False, form.expires(now)), False)
    prev_index = form.number(b"prevIndex")
    since = form.number(b"waitIndex")
    recursive = form.flag(b"recursive")
    in_order = form.flag(b"sorted")
    wait = form.flag(b"wait")
    directory = form.flag(b"dir")
    quorum = form.flag(b"quorum")
    stream = form.flag(b"stream")
    if wait and method != b"GET":
        raise StoreError(errors.INVALID_FIELD, b'"wait" can only be used with GET requests', 0)
    prev_value = form.values.get(b"prevValue")
    if prev_value == b"":
        raise StoreError(errors.PREV_VALUE_REQUIRED, b'"prevValue" cannot be empty', 0)
    brief = form.flag(b"noValueOnSuccess")
    expires = form.expires(now)
    prev_exist = form.prev_exist()
    refresh = form.refresh(expires)

    if method in _READ_METHODS:
        if wait:
            return Watch(path, recursive, stream, since)
        return Get(path, recursive, in_order, quorum and method == b"GET")
    value = form.values.get(b"value", b"")
    command: Command
    if method == b"POST":
        # True makes the store append a unique, ordered name to the path.
        command = store.Create(now, path, value, directory, True, expires)
    elif method == b"DELETE":
        if prev_index or prev_value:
            command = store.CompareAndDelete(now, path, prev_value, prev_index)
        else:
            command = store.Delete(now, path, directory, recursive)
    elif prev_exist is False:
        # A comparison is ignored. libkv's lock sends one that is left from its last attempt.
        command = store.Create(now, path, value, directory, False, expires)
    elif prev_index or prev_value:
        command = store.CompareAndSwap(now, path, value, prev_value, prev_index, expires, refresh)
    elif prev_exist:
        command = store.Update(now, path, value, expires, refresh)
    else:
        command = store.Set(now, path, value, directory, expires, refresh)
    return Write(command, brief and method != b"DELETE", recursive)


def _names_comparison(body: bytes) -> bool:
    """Returns whether a body of any format, even a malformed one, may hold a comparison."""
    decoded = unquote_to_bytes(body)
    return any(name in decoded for name in _COMPARISONS)


def _parse_form(method: bytes, query: bytes, content_type: bytes, body: bytes | BrokenBody) -> Form:
    """Returns the parameters of the query, and of the body if a write sent a form."""
    text = b""
    error = None
    if method in (b"PUT", b"POST"):
        media_type, error = check_media_type(content_type)
        if media_type == FORM_MEDIA_TYPE:
            if isinstance(body, BrokenBody):
                error = body.error
            else:
                text = body
    elif method == b"DELETE" and body != b"":
        # etcd ignores the body of a DELETE, which turns a comparison into a plain deletion.
        if isinstance(body, BrokenBody):
            error = body.error
        elif _names_comparison(body):
            text = body if wants_form(method, content_type) else b""
            own = Form(text, b"")
            if _COMPARISONS.isdisjoint(own.values):
                error = own.error or _UNREAD_COMPARISON
    form = Form(text, query)
    error = error or form.error
    if error:
        raise StoreError(errors.INVALID_FORM, error.encode(), 0)
    return form
