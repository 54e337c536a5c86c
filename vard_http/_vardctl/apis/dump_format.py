"""Encodes and decodes the JSON and YAML files of `vardctl dump` and `vardctl load`.

It has the layout that both APIs share, and v2's documents. v3/dump_format.py has v3's.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from itertools import starmap
from typing import Any, Final, Literal, NamedTuple

import msgspec

from vard_http._util.formatting import printable_path
from vard_http._util.user_text import decode_text
from vard_http._vardctl.output.formatting import encode_field
from vard_http.client._tree import Tree, TreeEntry, clean_path, is_within, parents

Fields = dict[str, Any]
FileFormat = Literal["json", "yaml"]

FORMAT: Final = "vardctl-dump"
VERSION: Final = 1

V2_API: Final = 2
V3_API: Final = 3
"""The values of the field `api`."""

_MAX_TTL_SECONDS: Final = (1 << 63) - 1

_OR_CUT: Final = "or one that was cut short"

_UNSET: Final = msgspec.UNSET
_OptionalText = str | msgspec.UnsetType
_OptionalBase64 = bytes | msgspec.UnsetType


class DocumentError(Exception):
    """The file is not a valid dump. The message says where and why."""


class Document(msgspec.Struct, frozen=True):
    """Holds a v2 dump: the subtree `tree` with its root at `key`.

    `index` is the etcd index at which it was read, and `taken` the time (RFC 3339). `exact` is
    False if it came from a listing, which may lack hidden nodes and bytes that are not UTF-8.
    """

    key: bytes
    tree: Tree
    index: int = 0
    taken: str = ""
    exact: bool = True


def current_time() -> str:
    """Returns the time for the field `taken`."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class V2Header(NamedTuple):
    """Has the fields of a `Document` that precede its nodes."""

    key: bytes
    etcd_index: int
    taken: str
    exact: bool


def encode_v2_file(
    header: V2Header, pages: Iterable[Tree], file_format: FileFormat
) -> Iterator[bytes]:
    """Yields a file as UTF-8 text, one page at a time."""
    fields = encode_field("key", header.key)
    fields |= {"index": header.etcd_index, "taken": header.taken, "exact": header.exact}
    nodes = (list(starmap(_encode_node, page.items())) for page in pages)
    return encode_file(fields, nodes, file_format)


def encode_file(
    header: Fields,
    pages: Iterable[list[Fields]],
    file_format: FileFormat,
    trailer: Callable[[], Fields] = dict,
) -> Iterator[bytes]:
    """Yields a file with the name and version of the format, the header's fields and the nodes.

    No page may be empty. `trailer` is called after the last one, and returns further fields.
    """
    encode = _encode_yaml if file_format == "yaml" else _encode_json
    return encode(header, pages, trailer)


def _encode_json(
    header: Fields, pages: Iterable[list[Fields]], trailer: Callable[[], Fields]
) -> Iterator[bytes]:
    """Gives each node its own line, so that diff and grep work on the file."""
    encode = msgspec.json.encode
    yield encode({"format": FORMAT, "version": VERSION, **header, "nodes": []}).removesuffix(b"]}")
    has_nodes = False
    for page in pages:
        yield (b",\n" if has_nodes else b"\n") + b",\n".join(map(encode, page))
        has_nodes = True
    end = encode({"nodes": [], **trailer()}).removeprefix(b'{"nodes":[') + b"\n"
    yield b"\n" + end if has_nodes else end


def _encode_yaml(
    header: Fields, pages: Iterable[list[Fields]], trailer: Callable[[], Fields]
) -> Iterator[bytes]:
    """Writes the required field `format` last, so that every release rejects a file that is cut.

    The beginning of a YAML document is often a valid document too.
    """
    from vard_http._vardctl.apis.dump_yaml import encode_fields

    yield encode_fields({"version": VERSION, **header})
    has_nodes = False
    for page in pages:
        text = encode_fields({"nodes": page})
        yield text.removeprefix(b"nodes:\n") if has_nodes else text
        has_nodes = True
    no_nodes: Fields = {} if has_nodes else {"nodes": []}
    yield encode_fields({**no_nodes, **trailer(), "format": FORMAT})


def _encode_node(path: bytes, entry: TreeEntry) -> Fields:
    value, ttl, _ = entry
    record = (
        encode_field("key", path) | {"dir": True} if value is None else encode_pair(path, value)
    )
    return record if ttl is None else {**record, "ttl": ttl}


def encode_pair(key: bytes, value: bytes) -> Fields:
    """Returns the fields of a key with its value."""
    try:
        return {"key": key.decode(), "value": value.decode()}
    except UnicodeDecodeError:
        return encode_field("key", key) | encode_field("value", value)


class _KeyFields(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """Declares the key of a file or node. Exactly one of the two fields must be present."""

    key: _OptionalText = _UNSET
    key_base64: _OptionalBase64 = _UNSET


class _Node(_KeyFields):
    """Declares the fields of a node in the file."""

    dir: bool = False
    value: _OptionalText = _UNSET
    value_base64: _OptionalBase64 = _UNSET
    ttl: int | None = None
    lease: str | None = None


class _Lease(msgspec.Struct, forbid_unknown_fields=True):
    """Declares the fields of a v3 lease in the file."""

    id: str
    ttl: int


class DumpFile(_KeyFields):
    """Declares the top-level fields of the file."""

    format: str
    version: int
    api: int = V2_API
    index: int = 0
    taken: str = ""
    exact: bool = True
    leases: list[_Lease] = msgspec.field(default_factory=list)
    nodes: list[_Node] = msgspec.field(default_factory=list)


def parse_file(text: bytes, file_format: FileFormat | None = None) -> DumpFile:
    """Parses a dump. Without `file_format`, the first character decides between JSON and YAML.

    Plain YAML scalars are read as strings, so `value: 8080` means those four characters. Raises
    DocumentError.
    """
    try:
        text = decode_text(text, "it").encode()
    except ValueError as error:
        raise DocumentError(f"not a dump: {error}") from error
    if file_format is None:
        file_format = "json" if text.lstrip()[:1] == b"{" else "yaml"
    try:
        if file_format == "json":
            file = msgspec.json.decode(text, type=DumpFile, strict=False)
        else:
            file = _parse_yaml(text)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise DocumentError(f"not a dump in {file_format.upper()}, {_OR_CUT}: {error}") from error
    if file.format != FORMAT:
        raise DocumentError(f"not a dump, {_OR_CUT}: its format is {file.format!r}, not {FORMAT!r}")
    if file.version != VERSION:
        raise DocumentError(f"unsupported version {file.version}; expected {VERSION}")
    if file.api not in (V2_API, V3_API):
        raise DocumentError(f"unsupported API {file.api}; expected {V2_API} or {V3_API}")
    return file


def _parse_yaml(text: bytes) -> DumpFile:
    """Parses YAML. Raises ValueError, the errors of msgspec, and DocumentError.

    Up to 0.12, `format` came first. That such a dump was cut short shows only if the cut is before
    the nodes or within a line. A file without `taken` was written by hand, and may end anyhow.
    """
    from vard_http._vardctl.apis import dump_yaml

    fields = dump_yaml.decode(text)
    file = msgspec.convert(fields, DumpFile, strict=False)
    if list(fields)[-1] != "format":
        if "nodes" not in fields:
            raise DocumentError(
                "the dump seems to be cut short: it has no `nodes`;"
                " if it is meant to be empty, add `nodes: []`"
            )
        if "taken" in fields and not text.endswith(b"\n"):
            raise DocumentError(
                "the dump seems to be cut short: its last line has no line break;"
                " if it is complete, add the line break to load it"
            )
    return file


def may_be_cut(text: bytes, file: DumpFile) -> bool:
    """Returns whether `text` is a YAML dump in which a cut at the end of a line would not show."""
    return bool(file.taken) and decode_text(text, "it").startswith("format:")


def document_of(file: DumpFile) -> Document:
    """Returns the v2 nodes in a file. Raises DocumentError."""
    if file.api == V3_API or file.leases or any(node.lease for node in file.nodes):
        raise DocumentError("this is a dump of v3 keys: load it with --v3")
    key = _decode_path("the file", file)
    return Document(key, _build_tree(key, file.nodes), file.index, file.taken, file.exact)


def _build_tree(root: bytes, nodes: list[_Node]) -> Tree:
    """Returns the nodes as a tree. Raises DocumentError if they do not form one below `root`."""
    tree: Tree = {}
    for number, node in enumerate(nodes, 1):
        path = _decode_path(f"node {number}", node)
        location = f"node {number}, {printable_path(path)},"
        if path == b"/":
            raise DocumentError(f"{location} is the root, which always exists: leave it out")
        if not is_within(path, root):
            raise DocumentError(
                f"{location} is not below {printable_path(root)}, the key of the file"
            )
        if path in tree:
            raise DocumentError(f"{location} is a duplicate")
        tree[path] = decode_entry(location, node)
    for path in tree:
        for parent in parents(path):
            if parent in tree and not tree[parent].is_directory:
                raise DocumentError(f"{printable_path(parent)} has a value, and nodes below it")
    return tree


def decode_key(location: str, record: _KeyFields) -> bytes:
    """Returns the key of a file or node. `location` names it in a DocumentError."""
    key = _decode_field(location, "key", record.key, record.key_base64)
    if key is None:
        raise DocumentError(f"{location} has no key")
    return key


def _decode_path(location: str, record: _KeyFields) -> bytes:
    key = decode_key(location, record)
    path = clean_path(key)
    if path != key:
        raise DocumentError(
            f"{location} has the key {printable_path(key)},"
            f" whose canonical form is {printable_path(path)}; v3 keys are loaded with --v3"
        )
    return path


def decode_entry(location: str, node: _Node) -> TreeEntry:
    """Returns the value and the TTL of a node. `location` names it in a DocumentError."""
    value = _decode_field(location, "value", node.value, node.value_base64)
    if node.dir and value is not None:
        raise DocumentError(f"{location} is a directory with a value")
    if not node.dir and value is None:
        raise DocumentError(f"{location} has no value; a directory has `dir: true`")
    if node.ttl is not None:
        check_ttl(location, node.ttl)
    return TreeEntry(value, node.ttl)


def check_ttl(location: str, ttl: int) -> None:
    """Raises DocumentError for a TTL that no server accepts."""
    if not 0 < ttl <= _MAX_TTL_SECONDS:
        raise DocumentError(
            f"{location} has a TTL of {ttl} s; it must be at least 1 and fit in int64"
        )


def _decode_field(
    location: str, name: str, text: _OptionalText, base64: _OptionalBase64
) -> bytes | None:
    """Returns the bytes of whichever of `NAME` and `NAME_base64` is present, or None."""
    if text is not _UNSET and base64 is not _UNSET:
        raise DocumentError(f"{location} has both {name} and {name}_base64")
    if base64 is not _UNSET:
        return base64
    return None if text is _UNSET else text.encode()
