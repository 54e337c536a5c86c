"""The limits on a Txn in the kinds of entries before 0.8. They are part of the log's format."""

from tests.simulated.simulator.model.keys import parts_of
from tests.simulated.simulator.model.state import kind_of, reject_if, selects
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode

MAX_KEYS = 12
MAX_VALUE_BYTES = 100
"""With `old_kinds`, the members have these small limits."""

TOO_MANY_KEYS = "too many keys in the ranges of a txn request"
TOO_MANY_VALUES = "too many bytes of values are compared or copied in a txn request"


def check(state, request):
    """Raises Rejected. Both branches count, and a key once for each operation."""
    if kind_of(request) != "Txn":
        return
    kvs = state.latest.keys.values()
    key_count = value_bytes = 0
    for part in parts_of(request):
        if kind_of(part) == "Put":
            read = [kv for kv in kvs if part.ignore_value and kv.key == part.key]
        else:
            selected = [kv for kv in kvs if selects(part, kv.key)]
            key_count += len(selected) if part.range_end else 0
            is_compared = kind_of(part) == "Compare" and part.target == pb.CompareTarget.VALUE
            read = selected if is_compared else []
        value_bytes += sum(len(encode(pb.KeyValue(*kv))) for kv in read)
    reject_if(key_count > MAX_KEYS, TOO_MANY_KEYS)
    reject_if(value_bytes > MAX_VALUE_BYTES, TOO_MANY_VALUES)
