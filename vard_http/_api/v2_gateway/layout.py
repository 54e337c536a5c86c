"""Defines how the v2 tree is stored in v3 keys below a prefix such as `/legacy`.

| key | meaning |
| --- | --- |
| `/legacy/a/b` | the file `/a/b` with its plain value; a TTL is a lease |
| `/legacy/a/` | a directory that is empty or has a TTL; other directories are implicit |
| `/legacy//last` | the v2 action of a transaction, if its changes alone do not show it |
| `/legacy//name` | the highest in-order name that POST has given, or that a new key had |
| `/legacy//sync` | a random value, written to see how far the watch has got, or as a marker |

If a key is both a file and a prefix of other keys, v2 shows the file and hides the others.
"""

import re
from typing import Final, NamedTuple

from vard_http._api.v2.keys import MAX_KEY_SEGMENTS
from vard_http._protobuf import messages as pb
from vard_http._statemachine.v2 import StoreError, errors, event
from vard_http._util.gateway_keys import IN_ORDER_NAME_KEY as IN_ORDER_NAME_KEY
from vard_http._util.gateway_keys import LAST_ACTION_KEY as LAST_ACTION_KEY
from vard_http._util.gateway_keys import SYNC_KEY as SYNC_KEY
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND
from vard_http.client.v3.messages import KeyValue

KEYS_ROOT: Final = b"/1"
"""The v2 store has the clients' keys below this internal path."""

REMOVAL_ACTIONS: Final = frozenset({event.DELETE, event.COMPARE_AND_DELETE, event.EXPIRE})
_ACTIONS: Final = REMOVAL_ACTIONS | {event.SET, event.CREATE, event.UPDATE, event.COMPARE_AND_SWAP}
_DIRECTORY_VALUE: Final = re.compile(rb"(\d{1,19})(?: (\d{1,19}))?")
"""Matches a directory's createdIndex, optionally followed by its expiry time."""
_V2_KEY: Final = re.compile(rb"(?:/(?!\.{1,2}(?:/|\Z))[^/]+)+/?")
"""Matches a path without empty, `.` or `..` segments. A final slash marks a directory."""

_IN_ORDER_NAME_DIGITS: Final = 20
_MAX_IN_ORDER_NUMBER: Final = 1 << 53
"""No index gets this high, so a higher name is a client's own, such as a time in nanoseconds."""

_LEASE_ID_MARKER: Final = 0b1010110011010110
"""A lease ID that encodes its expiry has these upper 16 bits, then the time, then a number.

etcd's own IDs never match: their 16th bit is part of a timestamp and is 1 until 2039.
"""
_EXPIRY_BITS: Final = 42
_NUMBER_BITS: Final = 5

MAX_COMPARED_BYTES: Final = 1 << 20
"""Limits the keys in a transaction's compares. A new file needs one for each ancestor."""

# Messages hold enums as plain numbers.
_CREATE: Final = pb.CompareTarget.CREATE.value
_MOD: Final = pb.CompareTarget.MOD.value
_VALUE: Final = pb.CompareTarget.VALUE.value
_GREATER: Final = pb.CompareResult.GREATER.value
_LESS: Final = pb.CompareResult.LESS.value


class ActionRecord(NamedTuple):
    """The value of `//last`: the v2 action on the internal `path`."""

    action: str
    path: bytes
    refresh: bool


def is_v2_key(key: bytes) -> bool:
    """Returns whether a key, given without the prefix, corresponds to a v2 path."""
    return key.count(b"/") <= MAX_KEY_SEGMENTS and _V2_KEY.fullmatch(key) is not None


def in_order_number(path: bytes) -> int:
    """Returns the number in a path's last name if POST could have given that name, or else 0."""
    name = path[path.rfind(b"/") + 1 :]
    if len(name) != _IN_ORDER_NAME_DIGITS or not name.isdigit():
        return 0
    return int(name) if int(name) <= _MAX_IN_ORDER_NUMBER else 0


def encode_record(record: ActionRecord) -> bytes:
    """Encodes a record, for example as `create /a/b` or `update refresh /a/b`."""
    flag = b" refresh" if record.refresh else b""
    return b"%b%b %b" % (record.action.encode(), flag, record.path.removeprefix(KEYS_ROOT))


def decode_record(value: bytes) -> ActionRecord | None:
    """Decodes a record. Returns None if the value was not written by this program."""
    words, _, path = value.partition(b" /")
    action, _, refresh = words.decode("latin-1").partition(" ")
    return (
        ActionRecord(action, KEYS_ROOT + b"/" + path, bool(refresh)) if action in _ACTIONS else None
    )


def encode_directory(created: int, expires: int) -> bytes:
    """Returns the value of a directory key. `created` is 0 unless the directory predates it."""
    if expires:
        return b"%d %d" % (created, expires)
    return b"%d" % created if created else b""


def decode_directory(kv: KeyValue) -> tuple[int, int]:
    """Returns a directory's createdIndex and expiry time. A malformed value is ignored."""
    match = _DIRECTORY_VALUE.fullmatch(kv.value)
    if not match:
        return kv.created, 0
    return int(match[1]) or kv.created, int(match[2] or 0)


def lease_id(expires: int, number: int) -> int:
    """Returns a lease ID that encodes `expires`, which is in nanoseconds since 1970.

    `number` distinguishes 32 IDs within one millisecond. Higher numbers use nearby milliseconds.
    """
    milliseconds = min(max(expires // NANOSECONDS_PER_MILLISECOND, 0), (1 << _EXPIRY_BITS) - 1)
    offset, number = divmod(number, 1 << _NUMBER_BITS)
    return (_LEASE_ID_MARKER << _EXPIRY_BITS | abs(milliseconds - offset)) << _NUMBER_BITS | number


def lease_expiry(lease: int) -> int:
    """Returns the expiry in a lease ID, in nanoseconds since 1970, or 0 if it encodes none."""
    if lease >> (_EXPIRY_BITS + _NUMBER_BITS) != _LEASE_ID_MARKER:
        return 0
    return (lease >> _NUMBER_BITS) % (1 << _EXPIRY_BITS) * NANOSECONDS_PER_MILLISECOND


def subtree_end(path: bytes) -> bytes:
    """Returns the range end for the keys that start with `path` and a slash."""
    return path + b"0"  # "0" is the byte after "/"


class Transaction:
    """Builds a v3 Txn request from keys that are given without `prefix`.

    Adding a compare raises StoreError 209 once the compared keys exceed MAX_COMPARED_BYTES.
    """

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self.compare: list[pb.Compare] = []
        self._compared = 0
        self.success: list[pb.RequestOp] = []
        self.written: list[tuple[bytes, bytes]] = []
        """Lists the changed ranges as (key, end). A directory's range covers its whole subtree."""

    def message(self) -> pb.TxnRequest:
        return pb.TxnRequest(compare=self.compare, success=self.success)

    def if_exists(self, key: bytes, revision: int = 0) -> None:
        """Requires that `key` exists and, if `revision` is given, was last modified at it."""
        if revision:
            self._compare(key, pb.Compare(target=_MOD, mod_revision=revision))
        else:
            self._compare(key, pb.Compare(target=_CREATE, result=_GREATER, create_revision=0))

    def if_absent(self, key: bytes, end: bytes = b"") -> None:
        """Requires that `key`, or every key in the range up to `end`, does not exist."""
        self._compare(key, pb.Compare(target=_CREATE, create_revision=0), end)

    def if_no_directory(self, path: bytes) -> None:
        """Requires that no key exists below `path`, not even the directory's own key."""
        self.if_absent(path + b"/", subtree_end(path))

    def if_name_is_new(self, name: bytes, newest: int) -> None:
        """Requires that `name` is above every in-order name so far.

        `newest` is 0 if there is none.
        """
        if newest:
            self._compare(IN_ORDER_NAME_KEY, pb.Compare(target=_VALUE, result=_LESS, value=name))
        else:
            self.if_absent(IN_ORDER_NAME_KEY)

    def put(self, key: bytes, value: bytes) -> pb.PutRequest:
        """Adds a put and returns its request, to which the caller may add fields."""
        put = pb.PutRequest(key=self._prefix + key, value=value)
        self.success.append(pb.RequestOp(request_put=put))
        self.written.append((key, subtree_end(key[:-1]) if key.endswith(b"/") else b""))
        return put

    def delete(self, key: bytes) -> None:
        """Adds a delete of `key`. If it ends with a slash, the keys below it are deleted too."""
        end = subtree_end(key[:-1]) if key.endswith(b"/") else b""
        delete = pb.DeleteRangeRequest(key=self._prefix + key, range_end=end and self._prefix + end)
        self.success.append(pb.RequestOp(request_delete_range=delete))
        self.written.append((key, end))

    def _compare(self, key: bytes, compare: pb.Compare, end: bytes = b"") -> None:
        self._compared += len(key)
        if self._compared > MAX_COMPARED_BYTES:
            raise StoreError(errors.INVALID_FIELD, b"the key has too many long names", 0)
        compare.key = self._prefix + key
        compare.range_end = end and self._prefix + end
        self.compare.append(compare)
