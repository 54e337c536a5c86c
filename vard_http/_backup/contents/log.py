"""The Raft log as records for people, and the stream in which a running member sends them.

The stream has the framing of a backup (archive.py), and each chunk is a MessagePack array of
records. The member describes its entries itself, so that old values and tokens do not leave it.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import msgspec

from vard_http._backup import archive
from vard_http._backup.contents.commands import describe_entry
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.streams import as_file
from vard_http.raft import Entry
from vard_http.raft.log import batches

MAGIC: Final = b"vard-http log\n"
VERSION: Final = 1

_CHUNK_ENTRY_BYTES: Final = 32 << 10
"""A member describes entries of this size in one step of its event loop."""


class LogHeader(msgspec.Struct, frozen=True):
    version: int
    cluster_id: int
    incarnation_tag: int


class LogRecord(msgspec.Struct, frozen=True, gc=False):
    """Describes one command. Those of a batch share the index of their entry."""

    index: int
    term: int
    committed: bool
    """The member knows that it is committed. The last entries of a stopped one may be, too."""
    time_ns: int
    author: str
    command: str


class NoLog(TransferError):
    """The source cannot supply a log."""


def describe_log(entries: Iterable[Entry], commit_index: int) -> Iterator[LogRecord]:
    """Yields the records of `entries`. Raises TransferError for an invalid entry."""
    for entry in entries:
        is_committed = entry.index <= commit_index
        try:
            for text, time_ns, author in describe_entry(entry):
                yield LogRecord(entry.index, entry.term, is_committed, time_ns, author, text)
        except ValueError as error:
            raise TransferError(f"entry {entry.index} of the log is invalid: {error}") from error


def encode_log(entries: Sequence[Entry], commit_index: int) -> Iterator[bytes]:
    """Yields the chunks of a stream."""
    for batch in batches(entries, _CHUNK_ENTRY_BYTES):
        yield msgspec.msgpack.encode(list(describe_log(batch, commit_index)))


def read_log(parts: Iterable[bytes]) -> tuple[LogHeader, list[LogRecord]]:
    """Reads a whole stream. Raises TransferError."""
    with as_file(parts) as file:
        if file.peek().startswith(archive.MAGIC):
            raise NoLog("a running member of 0.14 or earlier cannot send its log")
        reader = archive.FrameReader(file, "the received log")
        header = reader.read_header(MAGIC, "a log", LogHeader, VERSION)
        chunks = (reader.decode(chunk, list[LogRecord]) for chunk in reader.chunks())
        return header, [record for chunk in chunks for record in chunk]
