"""What the services of v3 need of the member they run on."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, Protocol

from vard_http.etcdpb import messages
from vard_http.etcdpb.messages import ResponseHeader, StatusResponse
from vard_http.etcdpb.protobuf import Message
from vard_http.mvcc import checks
from vard_http.mvcc.errors import StatusError
from vard_http.mvcc.leases import Lease
from vard_http.mvcc.store import MvccStore
from vard_http.mvcc.watches import Hub


class Host(Protocol):
    """What the services need of the member they run on."""

    @property
    def store(self) -> MvccStore: ...

    @property
    def hub(self) -> Hub: ...

    def fill(self, header: ResponseHeader) -> None:
        """Say in a header who answers."""

    def header(self) -> ResponseHeader:
        """That of an answer which changes no key."""

    def members(self) -> Sequence[messages.Member]:
        """Who belongs to the cluster, as far as this member knows."""

    def status(self) -> StatusResponse:
        """How the member is."""

    def check_space(self, request: Message) -> None:
        """Raises StatusError if what `request` may add has no room."""

    def propose(
        self, request: Message, by: str, done: Callable[[Message | StatusError], None], user: str
    ) -> None:
        """Have a request of `user` committed and applied; `done` gets the response."""

    def read(self, done: Callable[[StatusError | None], None]) -> None:
        """Call `done` when the store may be read linearizably."""

    def when_free(self, again: Callable[[None], None]) -> None:
        """Call `again` when what was Busy may be read."""

    def renew(self, lease: int, done: Callable[[int | StatusError], None]) -> None:
        """Give a lease its full time; `done` gets that, in seconds, or 0 if there is none."""

    def remaining(self, lease: int, done: Callable[[int | StatusError], None]) -> None:
        """`done` gets the seconds that a lease has left, or -1."""

    def catch_up(self) -> None:
        """Go on reading for watchers who are behind."""

    def leases(self) -> Iterable[Lease]:
        """Those that this member knows of."""

    def new_lease(self) -> int:
        """An id that no lease has."""


MORE_THAN_REQUEST: Final = 512 << 10
"""By so many bytes a message may be larger than the request in it, both ways."""


class ServiceLimits(NamedTuple):
    """Of etcd's flags; `progress_seconds` is how often idle watches are told how far they are."""

    txn_ops: int = checks.MAX_TXN_OPERATIONS
    request_bytes: int = 1_572_864
    shortest_lease: int = 2
    progress_seconds: float = 600.0
