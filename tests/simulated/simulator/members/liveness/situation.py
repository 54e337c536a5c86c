"""Describes the faults that last, and lists or draws sets of them.

Members are named by letters, and `a` leads when the faults begin. A situation's name, such as
`size=3,cut-bc,slow-a`, is also how the command line selects it.
"""

from functools import cache
from itertools import combinations, permutations
from random import Random
from typing import NamedTuple

LETTERS = "abcde"

DISK_FAULTS = ("slow", "hung")
PROCESS_FAULTS = ("down", "crashes", "pauses")
PRIORITIES = ("priority0", "priority2")
MEMBER_FAULTS = (DISK_FAULTS, PROCESS_FAULTS, PRIORITIES)
"""A member has at most one fault of each group."""

CUT = "cut"
"""The link between two members loses all packets."""

FLOOD = "flood"
"""Many clients send large writes to a member."""

_KINDS = (CUT, FLOOD, *DISK_FAULTS, *PROCESS_FAULTS, *PRIORITIES)

MAX_ENUMERATED_FAULTS = 3


class Fault(NamedTuple):
    kind: str
    members: str
    """Two letters for a link, and otherwise one."""

    def __str__(self):
        return f"{self.kind}-{self.members}"


class Situation(NamedTuple):
    size: int
    faults: frozenset[Fault]
    sync_ms: int = 0
    """A slow disk takes this long for a commit. With 0, the seed chooses that for each disk."""
    period_seconds: int = 0
    """A member crashes or pauses at this interval. With 0, the seed chooses that too."""

    def __str__(self):
        numbers = [f"{name}={getattr(self, name)}" for name in _NUMBERS if getattr(self, name)]
        return ",".join([*numbers, *map(str, sorted(self.faults))])

    @property
    def members(self):
        return LETTERS[: self.size]

    def having(self, *kinds):
        """Returns the members that have a fault of one of these kinds."""
        return {fault.members for fault in self.faults if fault.kind in kinds}

    def are_linked(self, one, other):
        return Fault(CUT, "".join(sorted((one, other)))) not in self.faults

    def is_majority(self, members):
        return 2 * len(members) > self.size

    @property
    def working(self):
        """The members that stay up, and whose disks complete writes."""
        return set(self.members) - self.having("hung", *PROCESS_FAULTS)

    @property
    def periodic(self):
        """The members that fail again and again."""
        return self.having("crashes", "pauses")

    @property
    def has_working_majority(self):
        """Whether the members of some majority work and all reach each other."""
        return any(
            all(self.are_linked(*pair) for pair in combinations(majority, 2))
            for majority in combinations(sorted(self.working), self.size // 2 + 1)
        )


_NUMBERS = [name for name in Situation._fields if name != "faults"]


def parse(name):
    """Returns the situation with this name. Raises ValueError."""
    numbers = {"size": 3}
    faults = set()
    for word in name.split(","):
        key, _, value = word.partition("=")
        kind, _, members = word.partition("-")
        if key in _NUMBERS:
            numbers[key] = int(value)
        elif kind in _KINDS and len(members) == (2 if kind == CUT else 1):
            faults.add(Fault(kind, "".join(sorted(members))))
        else:
            raise ValueError(f"{word!r} is no part of a situation")
    situation = Situation(faults=frozenset(faults), **numbers)
    if not all(set(fault.members) <= set(situation.members) for fault in faults):
        raise ValueError(f"{name!r} names a member beyond its size")
    return situation


@cache
def enumerated():
    """Returns the situations of three members with up to three faults.

    A priority other than the default counts as a fault. Of two situations that differ only in the
    followers' names, one is left out.
    """
    members = LETTERS[:3]
    faults = [Fault(CUT, "".join(pair)) for pair in combinations(members, 2)]
    faults += [
        Fault(kind, member) for group in MEMBER_FAULTS for kind in group for member in members
    ]
    found = {
        _canonical(chosen, members)
        for count in range(MAX_ENUMERATED_FAULTS + 1)
        for chosen in combinations(faults, count)
        if _is_meaningful(chosen)
    }
    return [Situation(len(members), frozenset(chosen)) for chosen in sorted(found)]


def _canonical(faults, members):
    """Returns the same value for all sets of faults that a renaming of followers makes equal."""
    followers = members[1:]

    def renamed(order):
        table = str.maketrans(followers, "".join(order))
        return sorted(
            Fault(kind, "".join(sorted(names.translate(table)))) for kind, names in faults
        )

    return tuple(min(map(renamed, permutations(followers))))


def _is_meaningful(faults):
    """Returns whether no fault contradicts another, or concerns a member that is down anyway."""
    for one, other in permutations(faults, 2):
        if one.kind == "down" and one.members in other.members:
            return False
        is_same_group = any(one.kind in group and other.kind in group for group in MEMBER_FAULTS)
        if is_same_group and one.members == other.members:
            return False
    return True


def sampled(seed):
    """Returns a situation of three or five members, with any number of faults.

    Little can be asked of a cluster without a working majority, so most samples have one.
    """
    rng = Random(f"{seed} situation")
    size = rng.choice((3, 5, 5))
    needs_majority = rng.random() < 0.9
    while True:
        situation = _draw(size, rng)
        is_enumerated = size == 3 and len(situation.faults) <= MAX_ENUMERATED_FAULTS
        if not is_enumerated and (situation.has_working_majority or not needs_majority):
            return situation


def _draw(size, rng):
    """Gives each group of faults its own probability, so that no group always hides another."""
    members = LETTERS[:size]
    share = rng.choice((0, 0.2, 0.4, 0.6))
    faults = {
        Fault(CUT, "".join(pair)) for pair in combinations(members, 2) if rng.random() < share
    }
    for group in MEMBER_FAULTS:
        share = rng.choice((0, 0.3, 0.6))
        faults |= {Fault(rng.choice(group), member) for member in members if rng.random() < share}
    if rng.random() < 0.15:
        faults.add(Fault(FLOOD, rng.choice(members)))
    return Situation(size, frozenset(faults))
