"""The Ready cycle: the order in which a member processes a `raft.Ready`.

| step | action | reason for its position |
| --- | --- | --- |
| 1 | send entries, proposals and reads; confirm reads | none of this depends on this disk |
| 2 | apply committed entries | a quorum has them on disk |
| 3 | persist entries, term and vote | they must be durable before they are acknowledged |
| 4 | call `Raft.persisted` | only now does this member count toward a quorum |
| 5 | send votes and acknowledgements; install a snapshot | they promise that step 3 is done |

Step 3 may continue in the background. Further Readys then have only steps 1 and 2, so a slow disk
delays nothing but this member's own votes and acknowledgements.

Three rules must hold. Nothing is acknowledged, to a client or a peer, before it is durable here or
on a quorum. What step 2 changes reaches the disk no earlier than its entries. And a member never
continues after an error between two steps, because the Raft core, the disk and the state machine
may then disagree.

This is the only copy of the order. The server (`ready_handler`), the simulator and the model
checker each implement `ReadyHandler` with their own disk, network and state machine.
"""

from collections.abc import Iterator, Sequence
from typing import Protocol

from vard_http.raft import Raft, Ready
from vard_http.raft.messages import AnyMessage, Entry, InstallSnapshot, ReadState, SnapshotMeta


class ReadyHandler(Protocol):
    """Performs the steps of the cycle. An exception in a step ends the cycle."""

    def replicate(self, appends: Sequence[tuple[int, AnyMessage]]) -> None:
        """Sends the messages that need no write, as (member id, message) pairs (step 1)."""

    def write(self, ready: Ready) -> bool:
        """Persists `ready`, and returns True if it is durable now (step 3).

        Returns False if the write continues in the background. The implementation then arranges
        for `finish_ready` to be called when the write has ended.
        """

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> None:
        """Sends the other messages (step 5). It must add the data to each InstallSnapshot."""

    def install(self, meta: SnapshotMeta) -> None:
        """Replaces the state machine's state with the received snapshot (step 5)."""

    def apply(self, entries: Sequence[Entry]) -> None:
        """Applies committed entries to the state machine (step 2)."""

    def confirm(self, state: ReadState) -> None:
        """Records that a read may be served once `state.index` is applied (step 1)."""


def process_ready(
    raft: Raft, handler: ReadyHandler, is_storage_busy: bool = False
) -> Iterator[None]:
    """Processes Readys until the core has no more, or a write begins in the background.

    It yields between two Readys, so that the caller can stop and call it again later. For
    `is_storage_busy`, see `Raft.ready`.
    """
    while (ready := raft.ready(is_storage_busy)) is not None:
        if ready.appends:
            handler.replicate(ready.appends)
        if ready.messages and raft.state.is_leader:
            _send_chunks(ready, handler)
        for state in ready.reads:
            handler.confirm(state)
        if ready.committed:
            handler.apply(ready.committed)
        if ready.needs_write:
            if not handler.write(ready):
                return
            finish_ready(raft, ready, handler)
        elif ready.messages:
            handler.send(ready.messages)
        if not ready.more:
            return
        yield


def _send_chunks(ready: Ready, handler: ReadyHandler) -> None:
    """Sends snapshot chunks first: by the end of the write, their transfer may have moved on."""
    chunks = [each for each in ready.messages if _is_chunk(each[1])]
    if chunks:
        ready.messages = [each for each in ready.messages if not _is_chunk(each[1])]
        handler.send(chunks)


def _is_chunk(message: AnyMessage) -> bool:
    return type(message) is InstallSnapshot


def finish_ready(raft: Raft, ready: Ready, handler: ReadyHandler) -> None:
    """Performs steps 4 and 5 for `ready`, which must be durable."""
    raft.persisted(ready)
    if ready.messages:
        handler.send(ready.messages)
    if ready.chunk is not None and ready.chunk.last:
        handler.install(ready.chunk.meta)
