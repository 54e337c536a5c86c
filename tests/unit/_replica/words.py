"""A minimal state machine, for tests that need no key-value store."""

from collections.abc import Iterable, Iterator

from vard_http._statemachine import UNFINISHED, Cluster, MemberRecord
from vard_http.raft import Change


class Words:
    """A minimal `statemachine.Machine`. A word's outcome is its position in the list."""

    stored_bytes = snapshot_bytes = transfer_bytes = own_snapshot_bytes = 0

    def __init__(self) -> None:
        self.words: list[str] = []
        self.cluster = Cluster()
        self.finishes_long_commands = False
        """The command "long" stays unfinished until this is true."""

    def encode(self, command: str) -> bytes:
        return command.encode()

    def decode(self, data: bytes) -> str:
        return data.decode()

    def check(self, data: bytes) -> None:
        self.decode(data)

    def apply(self, index: int, command: str) -> object:
        if command == "long" and not self.finishes_long_commands:
            return UNFINISHED
        self.words.append(command)
        return len(self.words) - 1

    def reconfigure(self, index: int, change: Change) -> None:
        members = {**self.cluster.members, change.node: MemberRecord(change.node, ())}
        self.cluster = Cluster(members, changed_at=index)

    def publish_command(self, now: int, me: int, name: str, client_urls: Iterable[str]) -> str:
        return f"hello from {name}"

    def due_commands(self, now: int, leader_seconds: float) -> Iterable[str]:
        return () if "tick" in self.words else ("tick",)

    def freeze(self) -> Iterator[bytes]:
        return iter([word.encode() for word in self.words])

    def freeze_persistent(self) -> Iterator[bytes]:
        return iter(())

    def is_persistent_chunk(self, chunk: bytes) -> bool:
        return False

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.words = [chunk.decode() for chunk in chunks]

    def sweep(self) -> bool:
        return False

    def digest(self) -> str:
        return " ".join(self.words)
