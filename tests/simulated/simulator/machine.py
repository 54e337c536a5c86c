"""The simulated state machine: a digest of all entries and a configuration."""

from zlib import crc32

import msgspec

from vard_http.raft import CONFIGURATION, Configuration, Entry, SnapshotMeta, decode_data


class Image(msgspec.Struct, array_like=True, frozen=True):
    """Holds a snapshot's content. `padding` differs between servers, as real encodings may."""

    index: int
    term: int
    digest: int
    configuration: Configuration
    padding: bytes


class CorruptSnapshot(Exception):
    """The snapshot's bytes are not those that any single server stored."""


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Image).decode


class Machine:
    """Folds the applied entries, in order, into `digest`."""

    def __init__(self, configuration: Configuration) -> None:
        self.index = 0
        self.term = 0
        self.digest = 0
        self.configuration = configuration

    def apply(self, entry: Entry) -> None:
        self.index = entry.index
        self.term = entry.term
        self.digest = hash((self.digest, entry.index, entry.term, entry.kind, crc32(entry.data)))
        if entry.kind == CONFIGURATION:
            self.configuration = decode_data(entry.data).configuration

    def meta(self) -> SnapshotMeta:
        return SnapshotMeta(self.index, self.term, self.configuration)

    def snapshot(self, padding: bytes, size: int) -> list[bytes]:
        """Returns the checksummed state in chunks of `size` bytes."""
        body = _encode(Image(self.index, self.term, self.digest, self.configuration, padding))
        data = crc32(body).to_bytes(4, "big") + body
        return [data[start : start + size] for start in range(0, len(data), size)]

    @staticmethod
    def restored(chunks: list[bytes]) -> Machine:
        """Rebuilds a machine from snapshot chunks. Raises CorruptSnapshot."""
        data = b"".join(chunks)
        if crc32(data[4:]).to_bytes(4, "big") != data[:4]:
            raise CorruptSnapshot
        image = _decode(data[4:])
        machine = Machine(image.configuration)
        machine.index = image.index
        machine.term = image.term
        machine.digest = image.digest
        return machine
