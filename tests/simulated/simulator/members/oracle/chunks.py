"""A chunk must fit into a message, however large the store is. Seeds make the limits small."""

import msgspec

from tests.simulated.simulator.durability import require
from vard_http._statemachine.appliers import chunk_kind, decode_chunk
from vard_http._statemachine.mvcc import snapshot
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.log import apply
from vard_http._statemachine.mvcc.log.commands import KIND_V3


def check_chunk_sizes(content):
    """Only the last item of a chunk may exceed the limit."""
    section = [decode_chunk(each) for each in content.chunks() if chunk_kind(each) == KIND_V3]
    for chunk in section[1:]:  # The first is the header.
        items = msgspec.msgpack.decode(chunk, type=list[Row] | dict[str, bytes])
        if isinstance(items, dict):
            sizes, limit = list(map(len, items.values())), snapshot.METADATA_CHUNK_BYTES
        else:
            sizes, limit = [len(row.kv) for row in items], apply.SNAPSHOT_CHUNK_BYTES
        require(sum(sizes[:-1]) < limit, "chunks_are_bounded", f"{sum(sizes)} bytes")
