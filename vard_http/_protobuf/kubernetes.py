"""Recognizes the values that Kubernetes stores, and names the object in them.

It needs no schemas, because all objects have their type and their metadata in the same fields. It
is pure and accepts any bytes, including just the beginning of a value in protobuf.
"""

import re
from typing import Final, Literal

import msgspec

from vard_http._protobuf.protobuf import DecodeError, read_varint

DEFAULT_PREFIX: Final = b"/registry/"
"""The default of kube-apiserver's --etcd-prefix."""

_PROTOBUF_MAGIC: Final = b"k8s\0"
"""Precedes a runtime.Unknown message, which wraps the object."""

_ENCRYPTED: Final = re.compile(rb"k8s:enc:([a-z]{1,20}:v[0-9]{1,3}:[!-9;-~]{1,100}):")
"""An encrypted value starts with its provider, that provider's version, and the name of the key."""

# These are field numbers of runtime.Unknown.
_TYPE_META: Final = 1
_RAW: Final = 2

# These are field numbers of TypeMeta.
_API_VERSION: Final = 1
_KIND: Final = 2

_METADATA: Final = 1
"""Every object has its ObjectMeta in this field."""

# These are field numbers of ObjectMeta.
_NAME: Final = 1
_NAMESPACE: Final = 3

_LENGTH_DELIMITED: Final = 2
_MAX_FIELDS: Final = 3
"""Kubernetes writes fields in the order of their numbers, so the wanted ones are the first."""

_MAX_NAME_CHARACTERS: Final = 253


class StoredObject(msgspec.Struct, frozen=True):
    """Names a Kubernetes object. Of an encrypted one, only `provider` is known."""

    format: Literal["protobuf", "json", "encrypted"]
    summary: str
    """A phrase such as `Pod default/web-0`."""
    api_version: str = ""
    kind: str = ""
    namespace: str = ""
    name: str = ""
    provider: str = ""


class _JsonMetadata(msgspec.Struct, frozen=True):
    name: str = ""
    namespace: str = ""


class _JsonObject(msgspec.Struct, rename="camel"):
    api_version: str
    kind: str
    metadata: _JsonMetadata = _JsonMetadata()


def describe(value: bytes) -> StoredObject | None:
    """Returns the object that `value` holds, or None if it holds none."""
    if value.startswith(_PROTOBUF_MAGIC):
        return _describe_protobuf(value[len(_PROTOBUF_MAGIC) :])
    if match := _ENCRYPTED.match(value):
        provider = match[1].decode()
        return StoredObject("encrypted", f"encrypted ({provider})", provider=provider)
    if value.startswith(b"{"):
        return _describe_json(value)
    return None


def is_owned(key: bytes, value: bytes) -> bool:
    """Returns whether an API server has stored the value, so that it must not be edited as text.

    Anyone may keep a manifest in JSON. One of the API server is below its default prefix, or else
    has a UID and a key that ends with its name.
    """
    stored = describe(value)
    if stored is None:
        return False
    if stored.format != "json" or key.startswith(DEFAULT_PREFIX):
        return True
    return b'"uid":' in value and key.endswith(f"/{stored.name}".encode())


def _describe_protobuf(message: bytes) -> StoredObject | None:
    envelope = _leading_fields(message)
    type_meta = _leading_fields(envelope.get(_TYPE_META, b""))
    raw = envelope.get(_RAW, b"")
    metadata = _leading_fields(_leading_fields(raw).get(_METADATA, b""))
    names = (
        type_meta.get(_API_VERSION, b""),
        type_meta.get(_KIND, b""),
        metadata.get(_NAMESPACE, b""),
        metadata.get(_NAME, b""),
    )
    return _named("protobuf", *(name.decode("utf-8", "replace") for name in names))


def _leading_fields(message: bytes) -> dict[int, bytes]:
    """Returns a message's first fields by number, up to one that is no string or message."""
    fields = {}
    position = 0
    for _ in range(_MAX_FIELDS):
        try:
            tag, position = read_varint(message, position)
            size, start = read_varint(message, position)
        except IndexError, DecodeError:
            break
        number, wire_type = divmod(tag, 8)  # The wire type is in the lowest three bits.
        position = start + size
        if wire_type != _LENGTH_DELIMITED:
            break
        fields[number] = message[start:position]
    return fields


def _describe_json(value: bytes) -> StoredObject | None:
    try:
        parsed = msgspec.json.decode(value, type=_JsonObject)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    metadata = parsed.metadata
    return _named("json", parsed.api_version, parsed.kind, metadata.namespace, metadata.name)


def _named(encoding: Literal["protobuf", "json"], *names: str) -> StoredObject | None:
    """Returns the object with an API version, a kind, a namespace and a name, if it has a kind."""
    api_version, kind, namespace, name = (text[:_MAX_NAME_CHARACTERS] for text in names)
    if not kind.strip():
        return None
    summary = f"{kind} {namespace}/{name}" if namespace else f"{kind} {name}".rstrip()
    return StoredObject(encoding, summary, api_version, kind, namespace, name)
