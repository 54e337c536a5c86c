"""Searches the current keys and values of the v3 store, and names their objects.

Its generators yield True after each slice of work, and are meant for `_api.common.scans.scan`.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final, Literal

from vard_http._monitoring.reports.messages import Match, SearchQuery
from vard_http._protobuf.kubernetes import StoredObject, describe
from vard_http._statemachine.mvcc.keys.key_index import Item, KeyRange
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import is_deletion, revision_of

SLICE_BYTES: Final = 1 << 20
"""A slice examines about this many bytes, counting the two fixed costs below."""

_KEY_COST_BYTES: Final = 200
_ROW_COST_BYTES: Final = 2 << 10

_KEYS_PER_VISIT: Final = SLICE_BYTES // _KEY_COST_BYTES

_ESCAPE: Final = re.compile(rb"\\[xX]([0-9a-fA-F]{2})")


def matcher(text: bytes) -> Callable[[bytes], bool]:
    """Returns a function that tests whether its argument contains `text`, ignoring case."""
    characters = text.decode("utf-8", "replace")
    if text.isascii() or characters.encode() != text:  # Bytes that are not UTF-8 have no case.
        needle = text.lower()
        return lambda data: needle in data.lower()
    folded = characters.casefold()
    return lambda data: folded in data.decode("utf-8", "replace").casefold()


def _bytes_of(query: SearchQuery) -> bytes:
    text = query.text.encode()
    return _ESCAPE.sub(lambda match: bytes.fromhex(match[1]), text) if query.escapes else text


class Search:
    """Finds one page of matches. The caller may stop `run` after any slice."""

    def __init__(self, revisions: Revisions, query: SearchQuery) -> None:
        self._revisions = revisions
        self._query = query
        self._contains_text = matcher(_bytes_of(query))
        self.matches: list[Match] = []
        self.scanned = 0
        self.after = query.after
        """The last key that was examined. It is None once the search is complete."""

    def run(self, ranges: Iterable[KeyRange]) -> Iterator[bool]:
        """Searches `ranges`, which must be in order, until the page is full."""
        revisions = self._revisions
        for first, end in ranges:
            while True:
                # Appending a zero byte gives the next key in byte order.
                start = first if self.after is None else max(first, self.after + b"\0")
                items, _ = revisions.visit(start, end, revisions.committed_end, _KEYS_PER_VISIT)
                if not items:
                    break
                self._examine_slice(items)
                if len(self.matches) == self._query.limit:
                    return
                yield True
        self.after = None

    def _examine_slice(self, items: Iterable[Item]) -> None:
        """Examines the first of `items`, as many as one slice and the page allow."""
        cost = 0
        bound = self._revisions.committed_end
        for item in items:
            self.after = item.key
            stamp = item.before(bound)
            if is_deletion(stamp):
                continue
            self.scanned += 1
            cost += _KEY_COST_BYTES + len(item.key)
            is_in_key = self._contains_text(item.key)
            if is_in_key or self._query.values:
                value = fields_of(self._revisions.kv(stamp)).value
                cost += _ROW_COST_BYTES + len(value)
                if is_in_key or self._contains_text(value):
                    place: Literal["key", "value"] = "key" if is_in_key else "value"
                    revision = revision_of(stamp)
                    self.matches.append(
                        Match(item.key, len(value), revision, place, describe(value))
                    )
            if cost >= SLICE_BYTES or len(self.matches) == self._query.limit:
                return


def describe_keys(
    revisions: Revisions, keys: Iterable[bytes], objects: dict[bytes, StoredObject | None]
) -> Iterator[bool]:
    """Adds the object of each existing key to `objects`."""
    cost = 0
    for key in keys:
        item = revisions.get(key)
        if item is not None and not is_deletion(stamp := item.before(revisions.committed_end)):
            value = fields_of(revisions.kv(stamp)).value
            objects[key] = describe(value)
            cost += _ROW_COST_BYTES + len(value)
        if cost >= SLICE_BYTES:
            cost = 0
            yield True
