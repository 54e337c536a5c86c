"""Looks up the fields of Kubernetes' protobuf messages in schema.txt.

Each line there has a message as API_VERSION.NAME, and then its fields as NUMBER:JSON_NAME:TYPE.

- A field without a name is inlined: in JSON, its fields belong to the enclosing message.
- A type without an API version is a scalar, or a message of the same version.
- `[]` before a type makes it a list, and `{}` a map from strings.
- `?` after it means that JSON omits a zero value, and `!` that it has null for a missing one.
"""

from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from typing import Final, NamedTuple

SCALARS: Final = frozenset({"string", "bytes", "bool", "int"})
META_VERSION: Final = "meta.k8s.io/v1"


class Field(NamedTuple):
    name: str
    type: str
    is_list: bool = False
    is_map: bool = False
    omits_zero: bool = False
    is_nullable: bool = False


Fields = Mapping[int, Field]

ONLY_METADATA: Final[Fields] = {1: Field("metadata", f"{META_VERSION}.ObjectMeta")}
"""Every stored kind has this field, so it is known of future kinds too."""


def fields_of_kind(api_version: str, kind: str) -> Fields:
    # Every API version also has the common kinds, such as Status.
    for message in (f"{api_version}.{kind}", f"{META_VERSION}.{kind}"):
        if message in _table():
            return fields_of_message(message)
    return ONLY_METADATA


@cache
def fields_of_message(message: str) -> Fields:
    api_version = message.rpartition(".")[0]
    fields = {}
    for entry in _table()[message].split():
        number, name, notation = entry.split(":")
        type_name = notation.strip("[]{}?!")
        if type_name not in SCALARS and "." not in type_name:
            type_name = f"{api_version}.{type_name}"
        fields[int(number)] = Field(
            name,
            type_name,
            is_list=notation.startswith("[]"),
            is_map=notation.startswith("{}"),
            omits_zero=notation.endswith("?"),
            is_nullable=notation.endswith("!"),
        )
    return fields


@cache
def _table() -> dict[str, str]:
    lines = files(__package__).joinpath("schema.txt").read_text().splitlines()
    rows = (line.partition(" ") for line in lines if not line.startswith("#"))
    return {message: fields for message, _, fields in rows}
