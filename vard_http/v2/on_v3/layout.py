"""How v2's tree lies in a v3 store, below a prefix such as `/legacy`.

| key | is |
| --- | --- |
| `/legacy/a/b` | the file `/a/b`, with its value as it is; its lease ends with its TTL |
| `/legacy/a/` | a directory that stays when it is empty, or has a TTL; others are implied |
| `/legacy//last` | which action a transaction was, where its changes do not say it |
| `/legacy//name` | the newest name of a key that was created in order |
| `/legacy//sync` | written to find out how far a watch has come |

Where a file stands in the way, what is below it is not shown.
"""

import re
from typing import Any, Final, NamedTuple, TypeAlias

from vard_http.client.v3.messages import KeyValue, to_base64
from vard_http.v2.api.keys import MAX_KEY_SEGMENTS
from vard_http.v2.store import StoreError, errors, event

LAST_ACTION_KEY: Final = b"//last"
IN_ORDER_NAME_KEY: Final = b"//name"
SYNC_KEY: Final = b"//sync"

KEYS_ROOT: Final = b"/1"
"""What clients call the root, in the store's paths."""

REMOVAL_ACTIONS: Final = frozenset({event.DELETE, event.COMPARE_AND_DELETE, event.EXPIRE})
_ACTIONS: Final = REMOVAL_ACTIONS | {event.SET, event.CREATE, event.UPDATE, event.COMPARE_AND_SWAP}
_DIRECTORY: Final = re.compile(rb"(\d{1,19})(?: (\d{1,19}))?")
_KEY: Final = re.compile(rb"(?:/(?!\.{1,2}(?:/|\Z))[^/]+)+/?")

_OURS: Final = 0b1010110011010110
"""The upper 16 bits of leases whose ids tell when they end.

Ids that etcd makes are never taken for such: their 16th bit is of the time, and 1 until 2039.
"""
_MOMENT_BITS: Final = 42
_NUMBER_BITS: Final = 5
_MILLISECOND: Final = 1_000_000

MAX_COMPARED_BYTES: Final = 1 << 20
"""Bytes of keys: a new file is compared with each directory above it, so many names add up."""

Message: TypeAlias = dict[str, Any]


class ActionRecord(NamedTuple):
    """What was done to the node at `path`, which is the store's."""

    action: str
    path: bytes
    refresh: bool


def is_v2_key(key: bytes) -> bool:
    """Whether v2 has a path for a key, given without the prefix."""
    return key.count(b"/") <= MAX_KEY_SEGMENTS and _KEY.fullmatch(key) is not None


def encode_record(record: ActionRecord) -> bytes:
    """`create /a/b`, or `update refresh /a/b`."""
    how = b" refresh" if record.refresh else b""
    return b"%b%b %b" % (record.action.encode(), how, record.path.removeprefix(KEYS_ROOT))


def decode_record(value: bytes) -> ActionRecord | None:
    """None for what this program has not written."""
    how, _, path = value.partition(b" /")
    action, _, refresh = how.decode("latin-1").partition(" ")
    return (
        ActionRecord(action, KEYS_ROOT + b"/" + path, bool(refresh)) if action in _ACTIONS else None
    )


def encode_directory(created: int, expires: int) -> bytes:
    """A directory's createdIndex, if it is older than its key, and when it expires."""
    return b"%d %d" % (created, expires) if expires else b"%d" % created if created else b""


def decode_directory(kv: KeyValue) -> tuple[int, int]:
    """createdIndex and expiry; whatever else is in the value counts as nothing."""
    found = _DIRECTORY.fullmatch(kv.value)
    return (int(found[1]) or kv.created, int(found[2] or 0)) if found else (kv.created, 0)


def lease_id(expires: int, number: int) -> int:
    """A lease of keys that expire at this time, in nanoseconds since 1970.

    32 have the same millisecond; those with greater numbers are of the next ones beside it.
    """
    moment = min(max(expires // _MILLISECOND, 0), (1 << _MOMENT_BITS) - 1)
    beside, number = divmod(number, 1 << _NUMBER_BITS)
    return (_OURS << _MOMENT_BITS | abs(moment - beside)) << _NUMBER_BITS | number


def lease_expiry(lease: int) -> int:
    """When a lease ends, in nanoseconds since 1970; 0 if its id does not tell."""
    if lease >> _MOMENT_BITS + _NUMBER_BITS != _OURS:
        return 0
    return (lease >> _NUMBER_BITS) % (1 << _MOMENT_BITS) * _MILLISECOND


class Transaction:
    """A v3 transaction on keys that are given without `prefix`.

    Its conditions raise StoreError (209) when their keys have more than MAX_COMPARED bytes.
    """

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self.compare: list[Message] = []
        self._compared = 0
        self.success: list[Message] = []
        self.written: list[tuple[bytes, bytes]] = []
        """Key and end of each range that is changed; that of a directory is all that is in it."""

    def message(self) -> Message:
        """For `kv/txn`."""
        return {"compare": self.compare, "success": self.success}

    def if_exists(self, key: bytes, revision: int = 0) -> None:
        """Only if `key` exists, and if its last change was at `revision`, if that is given."""
        if revision:
            self._compare(key, target="MOD", mod_revision=revision)
        else:
            self._compare(key, target="CREATE", result="GREATER", create_revision=0)

    def if_absent(self, key: bytes, end: bytes = b"") -> None:
        """Only if there is no such key, nor one from there to before `end`."""
        self._compare(key, end, target="CREATE", create_revision=0)

    def if_no_directory(self, path: bytes) -> None:
        """Only if there is nothing below `path`, not even the directory's own key."""
        self.if_absent(path + b"/", path + b"0")

    def if_name_is_new(self, name: bytes, newest: int) -> None:
        """Only if the newest name that was given in order is older; 0 says that there is none."""
        if newest:
            self._compare(IN_ORDER_NAME_KEY, target="VALUE", result="LESS", value=to_base64(name))
        else:
            self.if_absent(IN_ORDER_NAME_KEY)

    def put(self, key: bytes, value: bytes) -> Message:
        """The request, which may get more fields."""
        put = self._range(key) | {"value": to_base64(value)}
        self.success.append({"request_put": put})
        self.written.append((key, key[:-1] + b"0" if key.endswith(b"/") else b""))
        return put

    def delete(self, key: bytes) -> None:
        """Remove one key; with a slash at its end also all that is below it."""
        end = key[:-1] + b"0" if key.endswith(b"/") else b""
        self.success.append({"request_delete_range": self._range(key, end)})
        self.written.append((key, end))

    def _range(self, key: bytes, end: bytes = b"") -> Message:
        ends = {"key": key, "range_end": end}
        return {name: to_base64(self._prefix + each) for name, each in ends.items() if each}

    def _compare(self, key: bytes, end: bytes = b"", **fields: Any) -> None:
        self._compared += len(key)
        if self._compared > MAX_COMPARED_BYTES:
            raise StoreError(errors.INVALID_FIELD, b"the key has too many long names", 0)
        self.compare.append(self._range(key, end) | fields)
