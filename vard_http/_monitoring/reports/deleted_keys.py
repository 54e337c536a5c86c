"""Finds how far back the values of deleted v3 keys reach, and which prefix has most of them."""

import re
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final

from vard_http._api.common.accounting.prefixes import common_prefix
from vard_http._monitoring.reports.messages import DeletedKeys
from vard_http._statemachine.key_history import DEFAULT_EXCLUDED_PREFIXES
from vard_http._statemachine.mvcc.keys.deletions import DELETED_KEY_MEMORY_BYTES
from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import DELETION, number_of, size_of

_MAX_SAMPLES: Final = 1024

_NANOSECONDS_PER_SECOND: Final = 10**9

_SEPARATED: Final = (re.compile(rb".+/", re.DOTALL), re.compile(rb".+?[-:_.]", re.DOTALL))
"""A prefix ends with its last slash. Without one, it ends with its first other separator."""


class DeletedKeyScan:
    """Sums the stored values of deleted keys, whether or not they are compacted."""

    def __init__(self, excluded: tuple[bytes, ...]) -> None:
        """Keys with the `excluded` prefixes do not count, as the history will not keep them."""
        self._excluded = excluded
        self._count = 0
        self._size = 0
        self._first_deletion = 0
        self._samples: list[bytes] = []
        """Has keys at equal distances in the space that the values take, with their overhead."""
        self._distance = DELETED_KEY_MEMORY_BYTES
        self._since_sample = 0

    def add(self, items: Iterable[Item]) -> None:
        """Adds keys, which must come in order."""
        for item in items:
            if item.key.startswith(self._excluded):
                continue
            for value, successor in pairwise((*item.older_stamps, item.last)):
                if successor & DELETION and not value & DELETION:
                    self._add_value(item.key, size_of(value), successor)

    def _add_value(self, key: bytes, size: int, deletion: int) -> None:
        self._count += 1
        self._size += size
        self._first_deletion = min(deletion, self._first_deletion or deletion)
        self._since_sample += size + DELETED_KEY_MEMORY_BYTES
        while self._since_sample >= self._distance:
            self._since_sample -= self._distance
            self._samples.append(key)
            if len(self._samples) == _MAX_SAMPLES:
                del self._samples[::2]
                self._distance *= 2

    def report(self, revisions: Revisions) -> DeletedKeys | None:
        """Returns the result, or None if there is no such value."""
        if not self._count:
            return None
        row = next(revisions.rows.summaries(number_of(self._first_deletion)), None)
        since = 0 if row is None else row.at // _NANOSECONDS_PER_SECOND
        prefix = _majority_prefix(self._samples)
        added = [each for each in self._excluded if each not in DEFAULT_EXCLUDED_PREFIXES]
        return DeletedKeys(self._count, self._size, since, prefix, b",".join(added))


def _majority_prefix(keys: Sequence[bytes]) -> bytes:
    """Returns the longest prefix, up to a separator, of more than half of the sorted `keys`."""
    pairs = zip(keys, keys[len(keys) // 2 :], strict=False)
    first, last = max(pairs, key=lambda pair: len(common_prefix(*pair)))
    common = common_prefix(first, last)
    for pattern in _SEPARATED:
        if match := pattern.match(common):
            return match[0]
    return first if first == last else b""
