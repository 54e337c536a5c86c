"""The file that `vardctl dump` writes and `vardctl load` reads, as JSON or YAML."""

import base64
from typing import Any, Final, Literal

import msgspec
import yaml

from vard_http.backup.tree import Tree, TreeEntry, clean_path, is_within, parents, printable_path

try:
    from yaml import CBaseLoader as _BaseLoader
    from yaml import CSafeDumper as _SafeDumper
except ImportError:  # PyYAML was built without libyaml: the same, but ten times slower
    from yaml import BaseLoader as _BaseLoader  # type: ignore[assignment]  # same interface
    from yaml import SafeDumper as _SafeDumper  # type: ignore[assignment]  # same interface

FileFormat = Literal["json", "yaml"]

FORMAT: Final = "vardctl-dump"
VERSION: Final = 1

_UNSET: Final = msgspec.UNSET
_OptionalText = str | msgspec.UnsetType
_OptionalBase64 = bytes | msgspec.UnsetType


class DocumentError(Exception):
    """A file is no dump, or one that cannot be loaded. The text says where and why."""


class Document(msgspec.Struct, frozen=True):
    """A subtree, the key at its top, and where it comes from.

    `index` is the etcd index at which it was read, `taken` the time (RFC 3339). `exact` is False if
    the server could only list: hidden nodes, and bytes that are not UTF-8, may be missing.
    """

    key: bytes
    tree: Tree
    index: int = 0
    taken: str = ""
    exact: bool = True


def write_document(document: Document, form: FileFormat) -> bytes:
    """The file, UTF-8 text with one node after the other, parents first."""
    head = {"format": FORMAT, "version": VERSION, **_encode_field("key", document.key)}
    head |= {"index": document.index, "taken": document.taken, "exact": document.exact}
    nodes = [_encode_node(path, document.tree[path]) for path in sorted(document.tree)]
    if form == "yaml":
        return yaml.dump(
            {**head, "nodes": nodes},
            Dumper=_Dumper,
            sort_keys=False,
            allow_unicode=True,
            encoding="utf-8",
            width=100,
        )
    # A node a line, so that files can be compared and searched line by line.
    lines = b",\n".join(map(msgspec.json.encode, nodes))
    between = b"\n" if lines else b""
    return msgspec.json.encode(head)[:-1] + b',"nodes":[' + between + lines + between + b"]}\n"


def _encode_node(path: bytes, entry: TreeEntry) -> dict[str, Any]:
    record = _encode_field("key", path)
    record |= {"dir": True} if entry.value is None else _encode_field("value", entry.value)
    return record if entry.ttl is None else {**record, "ttl": entry.ttl}


def _encode_field(name: str, content: bytes) -> dict[str, Any]:
    """A field with a text, or with the Base64 of what is not UTF-8."""
    try:
        return {name: content.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(content).decode()}


class _Dumper(_SafeDumper):
    """Writes texts of several lines as such."""


def _represent_text(dumper: _Dumper, text: str) -> yaml.ScalarNode:
    lines = text.split("\n")
    # Where there is more than plain text, only escapes bring it back with every implementation.
    style = '"' if not all(map(str.isprintable, lines)) else "|" if len(lines) > 1 else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _represent_text)


class _KeyFields(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    key: _OptionalText = _UNSET
    key_base64: _OptionalBase64 = _UNSET


class _Node(_KeyFields):
    dir: bool = False
    value: _OptionalText = _UNSET
    value_base64: _OptionalBase64 = _UNSET
    ttl: int | None = None


class _File(_KeyFields):
    format: str
    version: int
    index: int = 0
    taken: str = ""
    exact: bool = True
    nodes: list[_Node] = msgspec.field(default_factory=list)


def read_document(text: bytes, form: FileFormat | None = None) -> Document:
    """The content of a file; without a `form` its first character tells JSON from YAML.

    In YAML every plain scalar is taken as text, so that `value: 8080` means those four characters.
    Raises DocumentError.
    """
    if form is None:
        form = "json" if text.lstrip()[:1] == b"{" else "yaml"
    try:
        if form == "json":
            file = msgspec.json.decode(text, type=_File)
        else:
            file = msgspec.convert(yaml.load(text, Loader=_BaseLoader), _File, strict=False)
    except (msgspec.MsgspecError, yaml.YAMLError, UnicodeDecodeError, RecursionError) as error:
        raise DocumentError(f"not a dump in {form.upper()}: {error}") from error
    if file.format != FORMAT:
        raise DocumentError(f"not a dump: its format is {file.format!r}, not {FORMAT!r}")
    if file.version != VERSION:
        raise DocumentError(f"of version {file.version}; this program knows version {VERSION}")
    key = _decode_path("the file", file)
    return Document(key, _build_tree(key, file.nodes), file.index, file.taken, file.exact)


def _build_tree(top: bytes, nodes: list[_Node]) -> Tree:
    tree: Tree = {}
    for number, node in enumerate(nodes, 1):
        path = _decode_path(f"node {number}", node)
        where = f"node {number}, {printable_path(path)},"
        if path == b"/":
            raise DocumentError(f"{where} is the root, which is always there: leave it out")
        if not is_within(path, top):
            raise DocumentError(f"{where} is not below {printable_path(top)}, the key of the file")
        if path in tree:
            raise DocumentError(f"{where} is there twice")
        tree[path] = _decode_entry(where, node)
    for path in tree:
        for parent in parents(path):
            if parent in tree and not tree[parent].is_directory:
                raise DocumentError(f"{printable_path(parent)} has a value, and nodes below it")
    return tree


def _decode_path(where: str, record: _KeyFields) -> bytes:
    key = _decode_field(where, "key", record.key, record.key_base64)
    if key is None:
        raise DocumentError(f"{where} has no key")
    if (path := clean_path(key)) != key:
        shown = f"{printable_path(key)}, which is not written as keys are: {printable_path(path)}"
        raise DocumentError(f"{where} has the key {shown}")
    return path


def _decode_entry(where: str, node: _Node) -> TreeEntry:
    value = _decode_field(where, "value", node.value, node.value_base64)
    if node.dir and value is not None:
        raise DocumentError(f"{where} is a directory with a value")
    if not node.dir and value is None:
        raise DocumentError(f"{where} has no value; a directory has `dir: true`")
    if node.ttl is not None and not 0 < node.ttl < 1 << 63:
        raise DocumentError(f"{where} has a TTL of {node.ttl} s; whole seconds from 1 on are meant")
    return TreeEntry(value, node.ttl)


def _decode_field(
    where: str, name: str, text: _OptionalText, base64: _OptionalBase64
) -> bytes | None:
    if text is not _UNSET and base64 is not _UNSET:
        raise DocumentError(f"{where} has both {name} and {name}_base64")
    if base64 is not _UNSET:
        return base64
    return None if text is _UNSET else text.encode()
