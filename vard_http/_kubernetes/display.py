"""Shows stored objects as `kubectl get -o yaml` does, for vardctl and the web UI alike."""

import re
from collections.abc import Iterator
from typing import Any, Final
from zlib import crc32

import yaml

from vard_http._kubernetes.decoding import Document, Unreadable, decode, dig
from vard_http._protobuf.kubernetes import describe

MASK: Final = "***"

_PUBLIC_SECRET_FIELDS: Final = ("apiVersion", "kind", "metadata", "type", "immutable")
_STRING_TAG: Final = "tag:yaml.org,2002:str"

_NOT_A_STRING_IN_GO: Final = re.compile(
    r"[yYnN]|[-+]?_*(0[xXoObB][-+\da-fA-F_]+|(\.[\d_]+|\d[\d_]*(\.[\d_]*)?)([eE][-+]?[\d_]+)?)"
)
"""kubectl reads these as booleans and numbers, of which PyYAML would leave some unquoted."""


class _Dumper(yaml.SafeDumper):
    def ignore_aliases(self, data: Any) -> bool:
        return True


def _represent_string(dumper: _Dumper, text: str) -> yaml.ScalarNode:
    style = None
    implicit_tag = dumper.resolve(yaml.ScalarNode, text, (True, False))
    has_controls = not text.replace("\n", "").isprintable()
    if has_controls or implicit_tag != _STRING_TAG or _NOT_A_STRING_IN_GO.fullmatch(text):
        style = '"'
    elif "\n" in text:
        style = "|"
    return dumper.represent_scalar(_STRING_TAG, text, style)


_Dumper.add_representer(str, _represent_string)


def to_yaml(document: Document) -> str:
    return yaml.dump(document, Dumper=_Dumper, allow_unicode=True)


def render(value: bytes, revision: int, *, show_secrets: bool = False) -> str:
    """Returns YAML, or a comment with the reason why there is none.

    The resource version is not stored: it is the `revision` of the key.
    """
    shown = _read(value)
    if isinstance(shown, str):
        return shown
    if isinstance(metadata := shown.get("metadata"), dict):
        metadata["resourceVersion"] = str(revision)
    if not show_secrets:
        _mask(shown, {}, "")
    return to_yaml(shown)


def render_pair(
    old: bytes | None, new: bytes | None, *, show_secrets: bool = False
) -> tuple[str, str]:
    """Returns the two sides of a diff. A masked value still shows whether it has changed."""
    before, after = ("" if value is None else _read(value) for value in (old, new))
    if not show_secrets:
        old_secrets, new_secrets = _secrets_of(before), _secrets_of(after)
        _mask(before, new_secrets, " (before)")
        _mask(after, old_secrets, " (after)")
    return _as_text(before), _as_text(after)


def _as_text(shown: Document | str) -> str:
    return shown if isinstance(shown, str) else to_yaml(shown)


def _read(value: bytes) -> Document | str:
    try:
        document = decode(value)
    except Unreadable as reason:
        stored = describe(value)
        label = stored.summary if stored else "a value"
        # The checksum makes two such values differ in a diff.
        return f"# {label}, {len(value)} bytes, CRC {crc32(value):08x}: {reason}\n"
    if isinstance(metadata := document.get("metadata"), dict):
        metadata.pop("managedFields", None)
    return document


def _secret_fields(shown: Document | str) -> Iterator[tuple[str, Document, str]]:
    """Yields the path, the enclosing mapping and the name of each value to mask."""
    if isinstance(shown, str) or shown.get("kind") != "Secret":
        return
    for section, content in shown.items():
        if section == "metadata":
            # `kubectl apply` and other tools keep a copy of the data in an annotation.
            content = dig(content, "annotations")
        if isinstance(content, dict):
            yield from ((f"{section}/{name}", content, name) for name in content)
        elif section not in _PUBLIC_SECRET_FIELDS:
            yield section, shown, section


def _secrets_of(shown: Document | str) -> Document:
    return {path: parent[name] for path, parent, name in _secret_fields(shown)}


def _mask(shown: Document | str, other_secrets: Document, mark: str) -> None:
    for path, parent, name in _secret_fields(shown):
        differs = path in other_secrets and other_secrets[path] != parent[name]
        parent[name] = MASK + mark if differs else MASK
