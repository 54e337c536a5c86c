"""Parses YAML as etcd's library (sigs.k8s.io/yaml) does.

That library is a port of libyaml, so libyaml's parser is used: unlike PyYAML's own, it accepts tabs
as separators, and thus any indented JSON. The types of scalars follow Go's rules, not PyYAML's. A
scalar keeps its text, because only the setting decides whether `off` or `007` is a string.
"""

import base64
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import yaml

from vard_http._gocompat.govalues import parse_signed, parse_unsigned

# PyYAML's wheels include libyaml, but a build from source may lack it.
_LOADER: Final = getattr(yaml, "CBaseLoader", yaml.BaseLoader)

_NULL: Final = ("", "~", "null", "Null", "NULL")
_TRUE: Final = ("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON")
_FALSE: Final = ("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF")
_FLOAT: Final = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")

_BINARY_TAG: Final = "tag:yaml.org,2002:binary"
_TYPED_TAGS: Final = [f"tag:yaml.org,2002:{name}" for name in ("bool", "float", "int", "null")]
_MERGE_KEY: Final = "<<"


@dataclass(frozen=True, slots=True)
class Scalar:
    """Holds a scalar as it was written, and the value that Go reads from it."""

    text: str
    value: str | bool | int | float | None


@dataclass(frozen=True, slots=True)
class Section:
    """Holds the entries of a mapping in order. A key may occur more than once."""

    entries: list[tuple[str, Node]]


Node = Scalar | Section | list["Node"]


def parse_documents(data: bytes) -> list[Node]:
    """Parses UTF-8, or UTF-16 with a byte order mark. Raises ValueError."""
    try:
        events = yaml.parse(data, _LOADER)
        return [
            _build(next(events), events, {})
            for event in events
            if isinstance(event, yaml.DocumentStartEvent)
        ]
    except yaml.MarkedYAMLError as error:
        raise ValueError(_describe(error, data)) from None
    except yaml.YAMLError as error:
        reason = str(error).partition("\n")[0]
        raise ValueError(f"{reason}; the file must be text in UTF-8 or UTF-16") from None
    except RecursionError:
        raise ValueError("the nesting is too deep") from None


def is_empty(node: Node) -> bool:
    """Returns whether `node` is null, an empty string, or a collection without items."""
    if isinstance(node, Scalar):
        return node.value in (None, "")
    return not (node.entries if isinstance(node, Section) else node)


def _describe(error: yaml.MarkedYAMLError, data: bytes) -> str:
    reason = ", ".join(filter(None, (error.context, error.problem)))
    if error.problem_mark is None:
        return reason
    number = error.problem_mark.line
    lines_so_far = data.splitlines()[: number + 1]
    if any("\N{NO-BREAK SPACE}".encode() in line for line in lines_so_far):
        reason += " (the file has a no-break space, which is not a separator)"
    elif any(line.lstrip(b" ").startswith(b"\t") for line in lines_so_far[number:]):
        reason += " (indent with spaces, not tabs)"
    return f"line {number + 1}: {reason}"


def _build(event: yaml.Event, events: Iterator[yaml.Event], anchors: dict[str, Node]) -> Node:
    """Returns the node that starts with `event`, and consumes the rest of it from `events`."""
    assert isinstance(event, yaml.NodeEvent)
    if isinstance(event, yaml.AliasEvent):
        if event.anchor not in anchors:
            raise ValueError(f"unknown anchor '{event.anchor}' referenced")
        return anchors[event.anchor]
    node: Node
    if isinstance(event, yaml.ScalarEvent) and event.tag == _BINARY_TAG:
        text = base64.b64decode(event.value).decode()
        node = Scalar(text, text)
    elif isinstance(event, yaml.ScalarEvent):
        node = Scalar(event.value, _resolve(event))
    else:
        children = []
        while not isinstance(child := next(events), yaml.CollectionEndEvent):
            children.append(_build(child, events, anchors))
        node = children if isinstance(event, yaml.SequenceStartEvent) else _section(children)
    if event.anchor:
        anchors[event.anchor] = node
    return node


def _section(keys_and_values: list[Node]) -> Section:
    """Pairs up keys and values, and replaces each merge key (`<<`) with the entries that it names.

    A later key overrides a merged one. In Go, but not in YAML's specification, a merged key also
    overrides an earlier one, so that case is left as a repeated key for the caller to report.
    """
    entries: list[tuple[str, Node]] = []
    merged: dict[str, Node] = {}
    for key, value in zip(keys_and_values[::2], keys_and_values[1::2], strict=True):
        if not isinstance(key, Scalar):
            raise ValueError("a key must be a string")
        if key.text != _MERGE_KEY:
            merged.pop(key.text, None)
            entries.append((key.text, value))
            continue
        for source in reversed(value) if isinstance(value, list) else [value]:
            if not isinstance(source, Section):
                raise ValueError("map merge requires map or sequence of maps as the value")
            merged.update(source.entries)
    return Section([*entries, *merged.items()])


def _resolve(event: yaml.ScalarEvent) -> str | bool | int | float | None:
    """Returns a scalar's value. A float without a fraction is an integer, as it is in JSON."""
    text: str = event.value
    is_typed = event.tag in _TYPED_TAGS if event.tag else not event.style
    if not is_typed:
        return text
    if text in _NULL:
        return None
    if text in _TRUE or text in _FALSE:
        return text in _TRUE
    digits = text if text.startswith("_") else text.replace("_", "")
    for parse_integer in (parse_signed, parse_unsigned):
        with suppress(ValueError):
            return parse_integer(digits)
    if _FLOAT.fullmatch(digits):
        number = float(digits)
        return int(number) if number.is_integer() else number
    return text
