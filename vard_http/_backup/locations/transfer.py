"""Writes and reads whole files of a location, encrypted or not."""

import io
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import NamedTuple

from vard_http._backup.locations import encryption
from vard_http._backup.locations.encryption import Identities, Recipients
from vard_http._backup.locations.location import Location
from vard_http._backup.locations.streams import BLOCK_BYTES, as_file, blocks


class Destination(NamedTuple):
    location: Location
    recipients: Recipients

    def store(self, name: str, parts: Iterable[bytes]) -> int:
        """Writes a file completely or not at all, and returns its size. Raises OSError."""
        size = 0
        block = bytearray()

        # After each system call a thread waits for the GIL, so a busy member needs large writes.
        def write(data: bytes) -> None:
            nonlocal size
            size += len(data)
            block.extend(data)
            if len(block) >= BLOCK_BYTES:
                upload.write(bytes(block))
                block.clear()

        with closing(self.location.create(name)) as upload:
            self.recipients.encrypt(parts, write)
            upload.write(bytes(block))
            upload.publish()
        return size


class Source(NamedTuple):
    location: Location
    identities: Identities
    advance: Callable[[int], None] = lambda size: None
    """Receives the size of each block that is read, for a progress bar."""

    def is_encrypted(self, name: str) -> bool:
        with self.location.open(name) as stored:
            return stored.read(len(encryption.MAGIC)) == encryption.MAGIC

    @contextmanager
    def open(self, name: str) -> Iterator[io.BufferedReader]:
        """Yields the plaintext. Reading it raises KeyNeeded, DamagedFile and OSError."""
        with ExitStack() as stack:
            stored = stack.enter_context(self.location.open(name))
            file = as_file(map(self._count, blocks(stored)))
            if file.peek().startswith(encryption.MAGIC):
                file = as_file(self.identities.decrypt(file, self.location.path(name)))
            yield stack.enter_context(file)

    def _count(self, block: bytes) -> bytes:
        self.advance(len(block))
        return block
