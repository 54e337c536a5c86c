"""Names the protobuf tags that hand-written encoders and parsers use.

A tag precedes every field on the wire. It is the varint `field number << 3 | wire type`, which is
one byte for field numbers up to 15. Hot paths that bypass the general codec in protobuf.py use
these constants instead of byte literals. They are derived from the message classes, so the two
cannot disagree.
"""

from typing import Final

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message, fields, varint


def tag_of(message: type[Message], name: str) -> bytes:
    """Returns the encoded tag of the field `name` of a message class."""
    by_name = {field.name: field for field in fields(message)}
    return varint(by_name[name].tag)


KV_KEY: Final = tag_of(pb.KeyValue, "key")
KV_CREATE_REVISION: Final = tag_of(pb.KeyValue, "create_revision")
KV_MOD_REVISION: Final = tag_of(pb.KeyValue, "mod_revision")
KV_VERSION: Final = tag_of(pb.KeyValue, "version")
KV_VALUE: Final = tag_of(pb.KeyValue, "value")
KV_LEASE: Final = tag_of(pb.KeyValue, "lease")

EVENT_TYPE: Final = tag_of(pb.Event, "type")
EVENT_KV: Final = tag_of(pb.Event, "kv")
EVENT_PREV_KV: Final = tag_of(pb.Event, "prev_kv")
