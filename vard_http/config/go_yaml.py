"""This module parses YAML as etcd's library (sigs.k8s.io/yaml) does.

That library is a port of libyaml, so libyaml's parser is used: unlike PyYAML's own, it accepts tabs
as separators, and thus any indented JSON. The types of scalars follow Go's rules, not PyYAML's. A
scalar keeps its text, because only the setting decides whether `off` or `007` is a string.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import yaml

from vard_http.gocompat.govalues import parse_signed, parse_unsigned

# PyYAML's wheels include libyaml, but a build from source may lack it.
_LOADER: Final = getattr(yaml, "CBaseLoader", yaml.BaseLoader)

_NULL: Final = ("", "~", "null", "Null", "NULL")
_TRUE: Final = ("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON")
_FALSE: Final = ("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF")
_FLOAT: Final = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")

_STRING_TAGS: Final = ("!", "tag:yaml.org,2002:str")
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

    entries: list[tuple[str, "Node"]]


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
    has_tab = any(b"\t" in line for line in data.splitlines()[number : number + 1])
    return f"line {number + 1}: {reason}{' (indent with spaces, not tabs)' if has_tab else ''}"


def _build(event: yaml.Event, events: Iterator[yaml.Event], anchors: dict[str, Node]) -> Node:
    """Returns the node that starts with `event`, and consumes the rest of it from `events`."""
    assert isinstance(event, yaml.NodeEvent)
    if isinstance(event, yaml.AliasEvent):
        if event.anchor not in anchors:
            raise ValueError(f"unknown anchor '{event.anchor}' referenced")
        return anchors[event.anchor]
    node: Node
    if isinstance(event, yaml.ScalarEvent):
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
    """Pairs up keys and values. A merge key (`<<`) adds the entries that are not given."""
    entries: list[tuple[str, Node]] = []
    merged: dict[str, Node] = {}
    for key, value in zip(keys_and_values[::2], keys_and_values[1::2], strict=True):
        if not isinstance(key, Scalar):
            raise ValueError("a key must be a string")
        if key.text != _MERGE_KEY:
            entries.append((key.text, value))
            continue
        for source in value if isinstance(value, list) else [value]:
            if not isinstance(source, Section):
                raise ValueError("map merge requires map or sequence of maps as the value")
            merged = dict(source.entries) | merged
    given = dict(entries)
    return Section([(key, value) for key, value in merged.items() if key not in given] + entries)


def _resolve(event: yaml.ScalarEvent) -> str | bool | int | float | None:
    """Returns a scalar's value. A float without a fraction is an integer, as it is in JSON."""
    text: str = event.value
    if event.tag in _STRING_TAGS or (event.style and not event.tag):
        return text
    if event.tag and event.tag not in _TYPED_TAGS:
        raise ValueError(f"the tag {event.tag} is not supported")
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
