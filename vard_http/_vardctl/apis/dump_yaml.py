"""Writes and reads the YAML of dumps. Only those import PyYAML, which is slow to load."""

from typing import Any, Final

import yaml

try:
    from yaml import CBaseLoader as _BaseLoader
    from yaml import CSafeDumper as _SafeDumper
except ImportError:  # without libyaml, PyYAML works the same but is ten times slower
    from yaml import BaseLoader as _BaseLoader  # type: ignore[assignment]  # same interface
    from yaml import SafeDumper as _SafeDumper  # type: ignore[assignment]  # same interface

_LAST_FIELD: Final = "end"


def encode_fields(fields: dict[str, Any]) -> bytes:
    """Returns top-level fields as UTF-8 text, which more fields can follow.

    After a string with line breaks at its end, the library would end the document with `...`. So
    a further field is written, and then removed.
    """
    text: bytes = yaml.dump(
        {**fields, _LAST_FIELD: 0},
        Dumper=_Dumper,
        sort_keys=False,
        allow_unicode=True,
        encoding="utf-8",
        width=100,
    )
    return text[: text.rindex(f"{_LAST_FIELD}: 0".encode())]


def decode(text: bytes) -> Any:
    """Parses a document, in which all scalars are strings. Raises ValueError."""
    try:
        return yaml.load(text, Loader=_Loader)
    except yaml.YAMLError as error:
        raise ValueError(str(error)) from error


class _Dumper(_SafeDumper):
    """Writes multi-line strings as YAML block scalars."""


def _represent_text(dumper: _Dumper, text: str) -> yaml.ScalarNode:
    lines = text.split("\n")
    style = None
    if not all(map(str.isprintable, lines)):
        style = '"'  # only escapes round-trip such characters through every YAML implementation
    elif len(lines) > 1:
        style = "|"
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _represent_text)


class _Loader(_BaseLoader):
    """Rejects a repeated top-level field, which would silently replace the first one."""

    def construct_document(self, node: yaml.Node) -> Any:
        fields = super().construct_document(node)
        if isinstance(fields, dict) and len(fields) < len(node.value):
            raise ValueError("a top-level field is repeated: was one dump appended to another?")
        return fields
