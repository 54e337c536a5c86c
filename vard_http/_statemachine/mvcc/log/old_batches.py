"""Reads the batches that versions 0.3 to 0.6 wrote to the log.

They hold only Puts of a key and a value, and swaps. A swap is a Txn with one comparison that makes
such a Put on success, and on failure reads the key or does nothing. This version writes neither
kind, and applies them as the equivalent `batches.Batch`.
"""

from typing import Final

import msgspec

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import DecodeError, Message, decode
from vard_http._statemachine.mvcc.log.batches import WRITE_TYPES, Batch

KIND_PUTS: Final = "puts 0.3.0"
KIND_SWAPS: Final = "swaps 0.4.0"


class _OldBatch(msgspec.Struct, array_like=True):
    """The body of both kinds."""

    at: int
    puts: list[tuple[str, bytes, bytes]]
    """Each Put has its client's address, its key, and a KeyValue that holds only the value."""
    conditions: dict[int, tuple[pb.Compare, bool]] = {}
    """Maps a swap's index in `puts` to its comparison, and to whether a failure reads the key."""


_decode: Final = msgspec.msgpack.Decoder(_OldBatch).decode


def decode_old_batch(body: bytes, kind: str) -> Batch:
    """Returns the writes of a KIND_PUTS or KIND_SWAPS command. Raises ValueError."""
    old = _decode(body)
    if any(kind != KIND_SWAPS or compare.range_end for compare, _ in old.conditions.values()):
        raise DecodeError("the batch has a condition that is not allowed")
    writes = []
    for index, (client, key, encoded_value) in enumerate(old.puts):
        put = pb.PutRequest(key, decode(pb.KeyValue, encoded_value).value)
        request: Message = put
        if index in old.conditions:
            compare, reads_on_failure = old.conditions[index]
            failure = [pb.RequestOp(request_range=pb.RangeRequest(key))] if reads_on_failure else []
            request = pb.TxnRequest([compare], [pb.RequestOp(request_put=put)], failure)
        writes.append(WRITE_TYPES[type(request)](client, b"", request))
    return Batch(old.at, writes)  # type: ignore[arg-type]
