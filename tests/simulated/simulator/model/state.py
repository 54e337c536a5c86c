"""The state of the v3 API, with all its past revisions."""

from typing import NamedTuple

NO_END = b"\0"  # As a `range_end`, it selects every key from `key` on.


class Rejected(Exception):
    """Has the end of etcd's text. The request has changed nothing."""


class KeyValue(NamedTuple):
    """In an event, the version 0 means a deletion."""

    key: bytes
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    value: bytes = b""
    lease: int = 0


class Revision:
    def __init__(self, number, keys, events=(), previous=None):
        self.number = number
        self.keys = keys
        self.events = events
        self.previous = previous

    def at(self, number):
        revision = self
        while revision.number > number:
            revision = revision.previous
        return revision

    def since(self, number):
        """Returns the revisions from `number` to this one, oldest first."""
        revisions = []
        revision = self
        while revision and revision.number >= number:
            revisions.append(revision)
            revision = revision.previous
        return revisions[::-1]


class Lease:
    """Is compared by identity, because an ID can be granted again."""

    def __init__(self, ttl):
        self.ttl = ttl


class User(NamedTuple):
    password_hash: bytes
    roles: frozenset = frozenset()


class Accounts(NamedTuple):
    is_enabled: bool
    revision: int
    users: dict
    roles: dict
    """Each maps pairs of `key` and `range_end` to the type of the permission."""
    tokens: dict
    """The user of each valid one."""


class State(NamedTuple):
    latest: Revision
    compacted: int
    leases: dict
    alarms: frozenset
    """Pairs of a type and a member's ID."""
    accounts: Accounts

    def keys_of(self, lease_id):
        return sorted(key for key, kv in self.latest.keys.items() if kv.lease == lease_id != 0)


EMPTY = State(Revision(1, {}), -1, {}, frozenset(), Accounts(False, 1, {}, {}, {}))


def kind_of(request):
    return type(request).__name__.removesuffix("Request")


def selects(request, key):
    if not request.range_end:
        return key == request.key
    return request.key <= key and (request.range_end == NO_END or key < request.range_end)


def reject_if(condition, text):
    if condition:
        raise Rejected(text)


def without(mapping, key):
    return {name: value for name, value in mapping.items() if name != key}


def response(**fields):
    """As on the wire, a field with its default is absent."""
    return {name: value for name, value in fields.items() if value}
