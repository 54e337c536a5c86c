"""An applier from an imaginary future version, for tests of upgrades."""

from collections.abc import Iterable, Iterator
from typing import Final

KIND: Final = "lists 9.1.0"


class Lists:
    """This `Applier` appends the body of each command to a list. It rejects the body `!`."""

    kinds = (KIND,)
    is_persistent = False

    def __init__(self) -> None:
        self.items: list[bytes] = []

    @property
    def size(self) -> int:
        return 0

    def check(self, kind: str, body: bytes) -> None:
        if body == b"!":
            raise ValueError("not for lists")

    def apply(self, index: int, kind: str, body: bytes) -> int:
        self.items.append(body)
        return len(self.items)

    def freeze(self) -> Iterator[bytes]:
        return iter(list(self.items))

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.items = list(chunks)

    def digest(self) -> Iterator[str]:
        yield b"".join(self.items).hex()
