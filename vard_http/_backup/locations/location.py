"""What directories and buckets have in common. Every method can raise OSError."""

from collections.abc import Iterable, Iterator
from typing import BinaryIO, NamedTuple, Protocol


class StoredFile(NamedTuple):
    name: str
    size: int
    modified_ns: int
    version: str = ""
    """Changes with the content, where `modified_ns` may not. Only objects have one."""
    is_archived: bool = False

    def has_content_of(self, other: StoredFile) -> bool:
        """Returns whether two listings of a file show the same content.

        A version counts instead of the time, because a new storage class can renew an object's
        time.
        """
        if self.version:
            return (self.size, self.version) == (other.size, other.version)
        return self == other


class Archived(OSError):
    """A file is in a storage class, such as Glacier, from which it must be retrieved first."""


class Upload(Protocol):
    """Represents a file that is being written. No reader sees any of it before `publish`."""

    def write(self, data: bytes) -> None: ...

    def publish(self) -> None:
        """Makes the file durable and visible, if the location has exactly what was written."""

    def close(self) -> None:
        """Discards the file unless it has been published. It never raises."""


class Location(Protocol):
    def path(self, name: str = "") -> str:
        """Returns the path or URL of a file, or of the location itself, as a user would type it."""

    def files(self, prefix: str = "", after: str = "") -> Iterator[StoredFile]:
        """Yields the files whose names begin with `prefix` and sort after `after`, in order."""

    def stat(self, name: str) -> StoredFile | None:
        """Returns the listing of one file, or None if there is no such file."""

    def open(self, name: str) -> BinaryIO:
        """Opens a file for reading. The result may not be seekable."""

    def create(self, name: str) -> Upload: ...

    def delete(self, names: Iterable[str]) -> None:
        """Deletes the files in order, and skips those that are missing."""

    def discard_unfinished(self, prefix: str) -> None:
        """Deletes what killed processes have left of uploads whose names begin with `prefix`."""
