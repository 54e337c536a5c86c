"""What the accounting knows about a request, and who may see that."""

from typing import Final, Literal, Self

import msgspec

Api = Literal["v2", "v3"]

MAX_NAME_CHARACTERS: Final = 100
"""Clients choose their names, so longer ones are cut."""

MAX_KEY_BYTES: Final = 256
"""Longer keys are cut in the lists of slow requests and of watchers."""

HIDDEN: Final = "(visible to root)"
"""Stands for a key prefix or a client's address in the metrics of a member with auth."""


class Client(msgspec.Struct, frozen=True, gc=False):
    """Identifies a client. `address` has no port, so that all its connections count together."""

    user: str = ""
    certificate: str = ""
    address: str = ""
    agent: str = ""

    @classmethod
    def of(cls, user: bytes, certificate: bytes, address: str, agent: bytes) -> Self:
        """Returns the client with these names, which may be of any length and encoding."""
        return cls(_name(user), _name(certificate), address, _name(agent))


def _name(raw: bytes) -> str:
    return raw[:MAX_NAME_CHARACTERS].decode("utf-8", "backslashreplace")[:MAX_NAME_CHARACTERS]


class Operation(msgspec.Struct, gc=False):
    """Describes a finished request. `key` and `range_end` are a range as in v3, if it has one."""

    api: Api
    client: Client
    method: str
    key: bytes | None
    range_end: bytes
    received_bytes: int
    sent_bytes: int
    status: str
    failed: bool


class Visibility(msgspec.Struct, frozen=True):
    """Says whose requests to one API a caller may see: all, those of `user`, or none."""

    level: Literal["all", "own", "none"]
    user: str = ""

    def includes(self, client: Client) -> bool:
        """Returns whether the requests of `client` may be shown."""
        if self.level != "own":
            return self.level == "all"
        # A name of the maximum length may have been cut, and then stands for several users.
        return client.user == self.user and len(self.user.encode()) < MAX_NAME_CHARACTERS


Scope = dict[Api, Visibility]
