"""Serves HTTP on the peer port, where any request may change to the Raft protocol."""

from collections.abc import Callable, Iterable
from typing import Final, cast

from vard_http._api.http.peers import PeerHandler
from vard_http._api.http.sites import Reach, auxiliary_policy, plain_reach
from vard_http._config import Config
from vard_http._listener import BoundSocket, BrokenBody, RequestHandler
from vard_http._listener.connection import Http1Connection
from vard_http._listener.limits import ConnectionLimiter, UpgradedProtocol
from vard_http._peer import PeerListener, handshake
from vard_http._replica import ServerReplica

_RAFT_PATH: Final = handshake.PATH.encode()


def make_peer_handler(
    config: Config, replica: ServerReplica, sockets: Iterable[BoundSocket]
) -> PeerHandler:
    """Returns the handler of all peer ports. It counts as on loopback if they all are."""

    def get_peer_urls() -> list[str]:
        return [url for member in replica.cluster.members.values() for url in member.peer_urls]

    reaches = {plain_reach(bound.socket.getsockname()) for bound in sockets if bound.plain}
    reach = Reach.NETWORK if Reach.NETWORK in reaches else Reach.LOOPBACK
    return PeerHandler(replica, auxiliary_policy(config, get_peer_urls), reach)


class PeerHttpConnection(Http1Connection):
    """Serves HTTP on the peer port, until a request is the handshake of a Raft connection.

    Members send that first, but a proxy may send it on a connection that it has used before.
    `make_listener` creates the protocol that takes over.
    """

    __slots__ = ("_make_listener",)

    def __init__(
        self,
        handler: RequestHandler,
        limiter: ConnectionLimiter,
        make_listener: Callable[[], PeerListener],
    ) -> None:
        super().__init__(handler, limiter)
        self._make_listener = make_listener

    def _serve(self, body: bytes | BrokenBody) -> None:
        head = self._head
        assert head is not None
        if (head.method, head.target) != (b"GET", _RAFT_PATH):
            super()._serve(body)
        elif self._eof:
            self.abort()
        else:
            line = b"GET %b HTTP/1.%d" % (head.target, head.minor)
            # The listener parses the head again, and takes only CRLF for the end of a line.
            self._buffer[:0] = b"\r\n".join([line, *head.fields.block.splitlines(), b""])
            # The limiter closes its oldest connections, which must not be a member's.
            self._limiter.remove(self)
            self._upgrade(cast(UpgradedProtocol, self._make_listener()))
