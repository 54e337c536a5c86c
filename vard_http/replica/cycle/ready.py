"""The Ready cycle: the order in which a member processes a `raft.Ready`.

| step | action | reason for its position |
| --- | --- | --- |
| 1 | send entries, proposals and reads; confirm reads | none of this depends on this disk |
| 2 | persist entries, term and vote | they must be durable before they are acknowledged |
| 3 | call `Raft.persisted` | only now does this member count toward a quorum |
| 4 | send votes and acknowledgements | they promise that step 2 is done |
| 5 | install a snapshot, apply entries | in log order, and each entry once |

Step 1 lets followers write in parallel with the leader. Right after it, a member applies the
committed entries that earlier cycles made durable. Their clients then do not wait for an unrelated
write, and their next requests are read while the disk is busy.

Two rules must hold. Nothing is acknowledged, to a client or a peer, before it is durable here or on
a quorum. And a member never continues after an error between two steps, because the Raft core, the
disk and the state machine may then disagree.

This is the only copy of the order. The server (`ready_handler`), the simulator and the model
checker each implement `ReadyHandler` with their own disk, network and state machine.
"""

from collections.abc import Iterator, Sequence
from typing import Protocol

from vard_http.raft import Raft, Ready
from vard_http.raft.messages import AnyMessage, Entry, ReadState, SnapshotMeta


class ReadyHandler(Protocol):
    """Performs the steps of the cycle. An exception in a step ends the cycle."""

    def replicate(self, appends: Sequence[tuple[int, AnyMessage]]) -> None:
        """Sends the messages that need no write, as (member id, message) pairs (step 1)."""

    def write(self, ready: Ready) -> bool:
        """Persists `ready`, and returns True if it is durable now (step 2).

        Returns False if the write continues in the background. The implementation then arranges
        for `finish_ready` to be called when the write has ended.
        """

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> None:
        """Sends the other messages (step 4). It must add the data to each InstallSnapshot."""

    def install(self, meta: SnapshotMeta) -> None:
        """Replaces the state machine's state with the received snapshot (step 5)."""

    def apply(self, entries: Sequence[Entry]) -> None:
        """Applies committed entries to the state machine (step 5, or right after step 1)."""

    def confirm(self, state: ReadState) -> None:
        """Records that a read may be served once `state.index` is applied (step 1)."""


def process_ready(raft: Raft, handler: ReadyHandler) -> Iterator[None]:
    """Processes Readys until the core has no more, or a write continues in the background.

    It yields between two Readys, so that the caller can stop and call it again later.
    """
    while (ready := raft.ready()) is not None:
        if ready.appends:
            handler.replicate(ready.appends)
        for state in ready.reads:
            handler.confirm(state)
        if durable := _take_durable(ready):
            handler.apply(durable)
        if not handler.write(ready):
            return
        finish_ready(raft, ready, handler)
        if not ready.more:
            return
        yield


def _take_durable(ready: Ready) -> list[Entry]:
    """Removes and returns the committed entries that precede those which `ready` has to write."""
    committed = ready.committed
    if not (committed and ready.entries):
        return []
    # A received snapshot replaces the whole log, so no entry is taken before it is installed.
    count = max(0, ready.entries[0].index - committed[0].index)
    ready.committed = committed[count:]
    return committed[:count]


def finish_ready(raft: Raft, ready: Ready, handler: ReadyHandler) -> None:
    """Performs steps 3 to 5 for `ready`, which must be durable."""
    raft.persisted(ready)
    if ready.messages:
        handler.send(ready.messages)
    if ready.chunk is not None and ready.chunk.last:
        handler.install(ready.chunk.meta)
    if ready.committed:
        handler.apply(ready.committed)
