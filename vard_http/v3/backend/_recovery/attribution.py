"""Finds the prefixes that fill the store, by comparing samples of its live keys.

It goes by growth and not by size: the largest prefix is often the one that the store is there for.
A sample has one key for each thousandth of the capacity, so its length says how full the store was.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from vard_http.web.accounting.prefixes import parent_of, prefix_of

KEYS_PER_CAPACITY: Final = 1000

# These are in sampled keys. A prefix fills the store if it has added MIN_GROWTH since the store
# held _WINDOW less. A sample is worth taking, and keeping, for each STEP.
MIN_GROWTH: Final = 30
_WINDOW: Final = 100
STEP: Final = 10

_MAX_FILLING_SIBLINGS: Final = 3
"""Beyond this their parent fills the store, or a client could go on with ever new directories."""

_MAX_KINDS: Final = 10

NO_DIRECTORY: Final = b""
"""Stands for all keys outside any directory, not for all keys."""


class SampledKey(NamedTuple):
    created: int
    key: bytes


Sample = Sequence[SampledKey]


def prefixes_of(key: bytes) -> Iterator[bytes]:
    """Yields the prefixes that a key counts toward, deepest first."""
    prefix = prefix_of(key)
    yield prefix
    yield from _ancestors(prefix)


def _ancestors(prefix: bytes) -> Iterator[bytes]:
    if prefix and not prefix.endswith(b"/"):
        yield NO_DIRECTORY
    while parent := parent_of(prefix):
        yield parent
        prefix = parent


def remember(earlier: Sequence[Sample], sample: Sample) -> list[Sample]:
    """Returns samples of increasing length, each from when the store last grew to that size."""
    kept = [each for each in earlier if len(each) <= len(sample)]
    return kept if kept and len(sample) < len(kept[-1]) + STEP else [*kept, sample]


def filling_prefixes(earlier: Sequence[Sample], sample: Sample, limit: float) -> list[bytes]:
    """Returns the deepest prefixes that have grown much, the fastest first.

    The baseline stops moving at the level `limit`. Otherwise a prefix that was stopped there would
    be forgotten as others use the reserve.
    """
    length = max(0, min(len(sample), round(limit * KEYS_PER_CAPACITY)) - _WINDOW)
    # Without a sample of that size, as after a start, the newest keys count as the growth.
    baseline = sorted(next(each for each in (*earlier, sample) if len(each) >= length))[:length]
    growth = _count(sample) - _count(baseline)
    grown = [prefix for prefix, count in growth.most_common() if count >= MIN_GROWTH]
    children = Counter(next(_ancestors(prefix), None) for prefix in grown)
    widespread = {prefix for prefix in grown if children[prefix] > _MAX_FILLING_SIBLINGS}
    grown = [prefix for prefix in grown if widespread.isdisjoint(_ancestors(prefix))]
    explained = {ancestor for prefix in grown for ancestor in _ancestors(prefix)}
    deepest = [prefix for prefix in grown if prefix not in explained]
    return [each for prefix in deepest for each in _namespace_within(prefix, growth) or [prefix]]


def _namespace_within(prefix: bytes, growth: Counter[bytes]) -> list[bytes]:
    """Returns a few directories of one name that have most of the growth of `prefix`, if any.

    Kubernetes stores a namespace as /registry/KIND/NAME/, and no single kind may stand out.
    """
    by_name: defaultdict[bytes, list[bytes]] = defaultdict(list)
    for each, _ in growth.most_common():
        if prefix in _ancestors(each) and (parent := parent_of(each)):
            by_name[each.removeprefix(parent)].append(each)
    for directories in by_name.values():
        has_most = 2 * sum(growth[each] for each in directories) > growth[prefix]
        if has_most and 1 < len(directories) <= _MAX_KINDS:
            return directories
    return []


def _count(sample: Sample) -> Counter[bytes]:
    return Counter(prefix for each in sample for prefix in prefixes_of(each.key))
