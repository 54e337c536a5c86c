"""`Keyspace`, through which vardctl's commands use the keys of either API."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, ClassVar, Final, NamedTuple

from vard_http._vardctl.apis.events import KeyEvent
from vard_http._vardctl.output.console import ExitCode, command_error, echo_error
from vard_http._vardctl.session import Session
from vard_http.client import CompareFailed, KeyNotFound, NodeExists, NotDirectory, v3
from vard_http.client._tree import Tree, text_of
from vard_http.client.requests import raw

if TYPE_CHECKING:
    from vard_http._undo.plan import Past
    from vard_http.client.history import Change

CONFLICT_ERRORS: Final = (CompareFailed, KeyNotFound, NodeExists, v3.Conflict)
"""A conditional write raises one of these if another client has changed the key."""


class Scope(Enum):
    """Says which keys an argument selects."""

    KEY = auto()
    SUBTREE = auto()
    """It selects the key and those below it: /app and /app/port, but not /apple."""
    PREFIX = auto()
    """It selects all keys that begin with the argument."""


class Conditions(NamedTuple):
    """Lists what must be true of a key for a write to happen. None means no condition."""

    value: str | None = None
    modified_index: int | None = None
    exists: bool | None = None

    def hold_for(self, value: bytes, modified_index: int) -> bool:
        """Returns whether an existing key has the value and the index that are required."""
        has_value = self.value is None or raw(self.value) == value
        return has_value and self.modified_index in (None, modified_index)


class Moment(NamedTuple):
    """Holds an index or revision, or else a time in seconds since 1970."""

    revision: int | None = None
    at: float = 0.0
    until: int = 0
    """If a time has led to `revision`, it can also stand for the revisions up to this one."""
    is_rough: bool = False
    """`at` comes from an age, or from a time in whole seconds."""


class Outline(NamedTuple):
    """Holds a subtree for drawing.

    `parents` maps each node below `root` to its parent. It is None if the paths are clean, as in
    v2, so that each has its directory as the parent.
    """

    root: bytes
    tree: Tree
    parents: Mapping[bytes, bytes] | None = None


@dataclass(frozen=True)
class KeyState:
    """Holds a key as it was at the monotonic time `read_at`.

    `index` is the v2 modified index or the v3 mod revision, and 0 if the key did not exist. A v2
    key may have a `ttl`, and a v3 key a `lease`. `is_exact` is False if the server may have
    replaced bytes of the value.
    """

    value: bytes | None = None
    index: int = 0
    ttl: int | None = None
    read_at: float = 0.0
    lease: int = 0
    is_directory: bool = False
    is_exact: bool = True


class Keyspace(ABC):
    """Reads and writes the keys of one API.

    Its methods take keys as the user typed them, and raise CommandError or ClientError.
    """

    name: ClassVar[str]
    """The name of the API: v2 or v3."""

    def __init__(self, session: Session) -> None:
        if session.options.output == "table":
            raise command_error(ExitCode.BAD_ARGUMENTS, "--output table is not a format for keys")
        self._session = session

    @abstractmethod
    def normalize(self, key: str) -> str:
        """Returns the name under which the server stores a key."""

    @abstractmethod
    def miss_hint(self, key: str) -> str:
        """Returns a line, after a line break, if the other API has the key, or an empty string."""

    def history_hint(self, key: str, since: Moment) -> str:
        """Works like `miss_hint` if the user has chosen no API, and the other one has changes."""
        return ""

    def explain_empty_result(self, key: str) -> None:
        """Says on standard error if the other API has keys where this one has listed none."""
        if hint := self.miss_hint(key):
            echo_error(f"There are no keys here in {self.name}{hint}")

    @abstractmethod
    def get(self, key: str, *, quorum: bool, sort: bool) -> KeyEvent:
        """Reads a key that has a value."""

    @abstractmethod
    def get_prefix(self, prefix: str, *, quorum: bool) -> Iterator[KeyEvent]:
        """Yields the keys that begin with `prefix`, in order."""

    @abstractmethod
    def read_prefix(self, prefix: str, *, quorum: bool) -> Iterator[list[v3.KeyValue]]:
        """Yields the keys of `get_prefix` in pages, as the server has sent them."""

    @abstractmethod
    def listing(self, key: str, *, recursive: bool, sort: bool, quorum: bool) -> KeyEvent:
        """Reads a directory with the values of its keys."""

    @abstractmethod
    def list_names(
        self, key: str, *, recursive: bool, sort: bool, quorum: bool, slash: bool
    ) -> Iterator[str]:
        """Yields the full names in a directory. With `slash`, directories end with one."""

    @abstractmethod
    def complete(self, incomplete: str) -> list[str]:
        """Returns the names that start with `incomplete`, up to and including the next slash."""

    @abstractmethod
    def outline(self, key: str, *, values: bool, quorum: bool) -> Outline:
        """Reads a subtree with its TTLs. Values may be cut, or be empty unless `values` is true."""

    @abstractmethod
    def scan(self, under: str, text: str, *, quorum: bool) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys at or below `under` with their values, in order.

        It may leave out those that have `text` in neither, ignoring case.
        """

    @abstractmethod
    def with_objects(self, names: Iterator[str]) -> Iterator[tuple[str, str]]:
        """Yields each name with a summary of its Kubernetes object, or with an empty string."""

    @abstractmethod
    def put(
        self, key: str, value: str, conditions: Conditions, *, ttl: int | None, lease: int = 0
    ) -> KeyEvent:
        """Writes a key, which expires after `ttl` seconds or with `lease`."""

    @abstractmethod
    def append(self, directory: str, value: str, ttl: int | None) -> KeyEvent:
        """Creates a key in `directory` that sorts after all earlier ones."""

    @abstractmethod
    def delete(
        self, key: str, scope: Scope, conditions: Conditions, *, directory: bool
    ) -> KeyEvent:
        """Deletes keys. With `directory`, the key may be an empty directory."""

    @abstractmethod
    def preview_delete(
        self, key: str, scope: Scope, conditions: Conditions, *, directory: bool
    ) -> Iterator[bytes]:
        """Yields the keys that `delete` would delete, or raises its error. It only reads.

        The name of a directory ends with a slash.
        """

    @abstractmethod
    def watch(
        self, key: str, scope: Scope, after_index: int, *, forever: bool
    ) -> Iterator[list[KeyEvent]]:
        """Yields the events after `after_index`, or from now on if that is 0, as they arrive.

        With `forever`, a watch that has started outlasts any outage. In v3 it always does.
        """

    @abstractmethod
    def read(self, key: str) -> KeyState:
        """Returns the current state of a key, from a linearizable read."""

    def read_all(self, keys: Iterable[bytes]) -> dict[bytes, KeyState]:
        """Works like `read` for many keys of one subtree."""
        states = {}
        for key in keys:
            try:
                states[key] = self.read(text_of(key))
            except NotDirectory:  # A v2 key has taken the place of its directory.
                states[key] = KeyState()
        return states

    @abstractmethod
    def compare_and_swap(self, key: str, expected: KeyState, value: bytes, ttl: int | None) -> int:
        """Writes a key if it is still `expected`, and returns its index. Raises CONFLICT_ERRORS.

        If `ttl` is None, the key keeps its remaining TTL or its lease.
        """

    @abstractmethod
    def compare_and_delete(self, key: str, expected: KeyState) -> None:
        """Deletes a key if it is still `expected`. Raises CONFLICT_ERRORS."""

    @abstractmethod
    def changes(self, key: str, before: int | None) -> list[Change]:
        """Returns one page of a key's changes before an index, newest first."""

    @abstractmethod
    def past(self, key: str, moment: Moment, scope: Scope = Scope.KEY) -> Past:
        """Returns the selected keys that have changed since `moment`, as they were.

        With Scope.KEY, a name that is not a key itself selects the keys below it.
        """
