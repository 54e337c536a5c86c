"""Sets one field of a stored object. All others stay, even those that the schema lacks."""

from base64 import b64encode
from collections.abc import Sequence
from copy import deepcopy
from datetime import datetime
from typing import Final

import orjson

from vard_http._kubernetes import schema, wire
from vard_http._kubernetes.objects import Object

_SECONDS: Final = 1
"""This field of a Time counts from 1970."""


def with_field(each: Object, path: Sequence[str], content: str | bytes | datetime) -> bytes:
    """Returns the object's stored value with the field at `path` set to `content`.

    The object must be readable, and a time must be in UTC.
    """
    if not each.value.startswith(wire.MAGIC):
        parent = document = deepcopy(each.document)
        for name in path[:-1]:
            parent = parent.setdefault(name, {})
        parent[path[-1]] = b64encode(content).decode() if isinstance(content, bytes) else content
        return orjson.dumps(document, option=orjson.OPT_UTC_Z | orjson.OPT_OMIT_MICROSECONDS)
    if isinstance(content, datetime):
        content = wire.encode_field(_SECONDS, int(content.timestamp()))
    elif isinstance(content, str):
        content = content.encode()
    numbers = [wire.RAW]
    message = f"{each.get('apiVersion')}.{each.get('kind')}"
    for name in path:
        fields = schema.fields_of_message(message)
        numbers += [number for number, field in fields.items() if field.name == name]
        message = fields[numbers[-1]].type
    return wire.MAGIC + _replace(each.value.removeprefix(wire.MAGIC), numbers, content)


def _replace(message: bytes, numbers: Sequence[int], content: bytes) -> bytes:
    number, *inner_numbers = numbers
    fields = list(wire.read_fields(message))
    if inner_numbers:
        inner = dict(fields).get(number, b"")
        assert isinstance(inner, bytes)
        content = _replace(inner, inner_numbers, content)
    fields = [*(field for field in fields if field[0] != number), (number, content)]
    fields.sort(key=lambda field: field[0])  # The items of a list keep their order.
    return b"".join(wire.encode_field(*field) for field in fields)
