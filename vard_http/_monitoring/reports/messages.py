"""The JSON bodies of the reports' requests and responses.

Keys are in base64, durations are in seconds, and rates are per second.
"""

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from vard_http._api.common.accounting.model import Api, Client
from vard_http._api.common.accounting.slow import MAX_LISTED_REQUESTS, SlowRequest, Thresholds
from vard_http._api.common.accounting.traffic import MAX_WINDOW_SECONDS
from vard_http._protobuf.kubernetes import StoredObject

MAX_ROWS: Final = 1000
MAX_TRAFFIC_ROWS: Final = 200
MAX_LARGEST_KEYS: Final = 100
MAX_DEPTH: Final = 8
MAX_SEARCH_CHARACTERS: Final = 1000

_Limit = Annotated[int, Meta(ge=1, le=MAX_ROWS)]


class Query(msgspec.Struct, forbid_unknown_fields=True):
    """Is the base of all requests."""


class Contributor(msgspec.Struct):
    """Names a member. If `error` is set, the report lacks that member's part."""

    id: str
    name: str
    error: str | None = None


class ClusterReport(msgspec.Struct):
    """Is the base of the reports that all members contribute to."""

    members: list[Contributor]
    scope: dict[Api, Literal["all", "own", "none"]]
    """Says whose requests to each API the caller's permissions have let into the report."""


# Traffic.


class TrafficQuery(Query):
    """Requests the `limit` busiest rows by requests and by bytes, in the last `seconds`."""

    seconds: Annotated[float, Meta(gt=0, le=MAX_WINDOW_SECONDS)] = 60
    limit: Annotated[int, Meta(ge=1, le=MAX_TRAFFIC_ROWS)] = 20
    sort: Literal["requests", "bytes"] = "requests"


class TrafficRow(msgspec.Struct):
    """Holds the rates of some requests. Its table decides which of the next three are set."""

    api: Api
    client: Client | None
    method: str | None
    prefix: bytes | None
    requests: float
    received: float
    sent: float
    errors: float


class HeldBack(msgspec.Struct):
    """Says how many of a client's requests waited for their turn, on average over ten seconds."""

    client: Client
    waiting: float


class TrafficReport(ClusterReport):
    """Lists the same traffic in five ways. `activity` is by client, method and prefix together."""

    seconds: float
    totals: list[TrafficRow]
    clients: list[TrafficRow]
    methods: list[TrafficRow]
    prefixes: list[TrafficRow]
    activity: list[TrafficRow]
    held_back: list[HeldBack] = []


# Slow requests.


class SlowQuery(Query):
    """Requests the latest `limit` slow requests."""

    limit: Annotated[int, Meta(ge=1, le=MAX_LISTED_REQUESTS)] = 50


class SlowReport(ClusterReport):
    """Lists slow requests, newest first. `thresholds` are those of the responding member."""

    thresholds: Thresholds
    requests: list[SlowRequest]


# Watchers.


class WatchersQuery(Query):
    """Requests the `limit` groups of watchers that are furthest behind, and then the largest."""

    limit: _Limit = 100


class WatcherGroup(msgspec.Struct):
    """Describes the `count` watchers of one client on one range.

    The slowest is `behind` by this many revisions in v3, or events in v2. `blocked` says that the
    client does not read what it is sent.
    """

    member: str
    api: Api
    client: Client
    key: bytes
    range_end: bytes
    count: int = 0
    behind: int = 0
    blocked: bool = False


class WatchersReport(ClusterReport):
    """Lists groups of watchers. `total` and `lagging` also count those beyond the limit."""

    total: int
    lagging: int
    watchers: list[WatcherGroup]


# Usage.


class UsageQuery(Query):
    """Requests `depth` levels below `prefix` with `limit` children each, and the largest keys."""

    prefix: bytes = b""
    depth: Annotated[int, Meta(ge=0, le=MAX_DEPTH)] = 1
    limit: _Limit = 100
    largest: Annotated[int, Meta(ge=0, le=MAX_LARGEST_KEYS)] = 10


class UsageNode(msgspec.Struct):
    """Holds the space that a prefix or a key takes.

    `bytes` and `old_bytes` count toward the quota, and a compaction frees the latter.
    `history_bytes` have been compacted and remain as key history. `omitted` sums the children
    beyond the limit.
    """

    prefix: bytes
    is_key: bool = False
    keys: int = 0
    live_bytes: int = msgspec.field(default=0, name="bytes")
    old_revisions: int = 0
    old_bytes: int = 0
    history_bytes: int = 0
    children: list[UsageNode] = []
    omitted: UsageNode | None = None


class LargeKey(msgspec.Struct):
    """Holds the space that one key takes, and the Kubernetes object in its value, if any."""

    key: bytes
    live_bytes: int = msgspec.field(name="bytes")
    old_bytes: int
    object: StoredObject | None = None


class DeletedKeys(msgspec.Struct):
    """Describes the stored values of deleted keys, except those that the key history excludes."""

    count: int
    size: int = msgspec.field(name="bytes")
    since: int
    """The oldest of them was deleted at this time, in seconds since 1970. 0 means unknown."""
    prefix: bytes
    """The keys with this prefix take most of their space. It is empty if no prefix does."""
    excluded: bytes
    """What the member's --history-exclude adds to the defaults."""


class UsageReport(msgspec.Struct):
    """Describes what fills the v3 store. `partial` says that permissions have hidden some keys."""

    revision: int
    compacted: int
    size: int
    quota: int
    partial: bool
    root: UsageNode
    largest: list[LargeKey]
    history_since: int = 0
    """The key history is complete from this time on, in seconds since 1970. 0 means unknown."""
    deleted: DeletedKeys | None = None


class V2UsageReport(msgspec.Struct):
    """Describes v2's files at `index`. Its query's `prefix` is a directory or a key.

    `partial` says that hidden keys were not counted, and `restricted` that only the keys were
    counted which the caller may read.
    """

    index: int
    partial: bool
    root: UsageNode
    largest: list[LargeKey]
    restricted: bool = False


# Search.


class SearchQuery(Query):
    """Requests the keys below `prefix` and after `after` that contain `text`, in any case."""

    text: Annotated[str, Meta(min_length=1, max_length=MAX_SEARCH_CHARACTERS)]
    prefix: bytes = b""
    values: bool = False
    after: bytes | None = None
    limit: _Limit = 100
    escapes: bool = False
    """Says that a backslash, an x and two hexadecimal digits in `text` stand for a byte."""


class Match(msgspec.Struct):
    """Describes a key that a search has found. It has the size of the value, but not the value."""

    key: bytes
    value_bytes: int = msgspec.field(name="bytes")
    revision: int
    found_in: Literal["key", "value"] = msgspec.field(name="in")
    object: StoredObject | None


class SearchReport(msgspec.Struct):
    """Holds a page of matches. Unless `after` is None, the search continues with that value."""

    matches: list[Match]
    after: bytes | None
    scanned: int
    partial: bool


class DescribeQuery(Query):
    """Requests the Kubernetes objects that `keys` hold."""

    keys: Annotated[list[bytes], Meta(max_length=MAX_ROWS)]


class DescribeReport(msgspec.Struct):
    """Has an item for each key. It is None if the key is missing, unreadable or no object."""

    objects: list[StoredObject | None]


# Locks.


class LocksQuery(Query):
    """Requests the leases that have `contains` in a key or in their ID, and those keys' locks."""

    contains: Annotated[bytes, Meta(max_length=MAX_SEARCH_CHARACTERS)] = b""
    limit: _Limit = 100


class Contender(msgspec.Struct):
    """Describes a key in the queue of a lock. `value` is the start of one of `value_bytes`.

    `by` is the client that has created the key. `since` is when it did, or for the holder when it
    got the lock, in milliseconds since 1970. They are empty and 0 if the history lacks them.
    """

    key: bytes
    value: bytes
    value_bytes: int = msgspec.field(name="bytes")
    lease: str | None
    by: str
    since: int


class LockQueue(msgspec.Struct):
    """Has the first of a lock's `count` contenders, beginning with the holder."""

    name: bytes
    count: int
    contenders: list[Contender]


class LeaseDetails(msgspec.Struct):
    """Has the first of a lease's `key_count` readable keys. `partial` says that it has others.

    `by` and `since` describe the creation of the first key, as in a Contender.
    """

    id: str
    keys: list[bytes]
    key_count: int
    partial: bool
    by: str
    since: int


class LeaseTime(msgspec.Struct):
    """Has the seconds of a lease. `left` is negative if it has ended, and None without a leader."""

    granted: int
    left: int | None


class LocksReport(msgspec.Struct):
    """Has the first names of locks and the first IDs of leases, and the numbers of all.

    IDs are decimal, as in the JSON gateway. `partial` says that the caller may not read all keys.
    `queues` and `details` describe these locks and leases, as far as a few MiB allow. `queues`
    omits a lock whose keys the caller may not all read. `times` covers the leases of both.
    """

    locks: list[bytes]
    lock_count: int
    leases: list[str]
    lease_count: int
    partial: bool
    queues: list[LockQueue] = []
    details: list[LeaseDetails] = []
    times: dict[str, LeaseTime] = {}


# Changes.


class ChangesQuery(Query):
    """Requests the changes of v3 keys that follow the revision `after`."""

    after: Annotated[int, Meta(ge=0, le=1 << 62)] = 0


class Change(msgspec.Struct):
    """Describes a put, or without a value a deletion. `at` is in milliseconds since 1970, or 0."""

    key: bytes
    value: bytes | None
    revision: int
    at: int


class ChangesReport(msgspec.Struct):
    """Holds the changes up to `revision`, oldest first. `more` says that there are later ones.

    `missed` says that changes before these are left out: they are compacted, or too many.
    """

    changes: list[Change]
    revision: int
    missed: bool
    more: bool = False
