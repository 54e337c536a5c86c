"""Gives the documents of `-o json` the names and times of `--json`.

`-o json` keeps its names, which for keys are those of etcdctl. With `--json`, all
names are in snake case, and all times in RFC 3339.
"""

from datetime import UTC, datetime
from typing import Any, Final

_NAMES: Final = {
    "at": "time",
    "createdIndex": "created_index",
    "modifiedIndex": "modified_index",
    "prevNode": "prev_node",
    "generatorCpu": "generator_cpu",
    "perSecond": "per_second",
    "upTo": "up_to",
    "valueSize": "value_size",
    "cluster_id": "id",  # It is inside `cluster`.
    "applied": "index",
}

_TIMES: Final = ("at", "since", "history_since")
"""A number in these fields counts from 1970, and 0 means that the time is unknown."""


def with_uniform_fields(value: Any, ticks_per_second: int = 1) -> Any:
    """Returns a converted copy of a document whose times have this resolution."""
    if isinstance(value, list | tuple):
        return [with_uniform_fields(item, ticks_per_second) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {}
    for name, item in value.items():
        if name in _TIMES and isinstance(item, int | float):
            converted = _rfc_3339(item / ticks_per_second) if item else None
        elif name == "source_id":  # Other IDs are hexadecimal too, and jq would round a number.
            converted = f"{item:x}" if item else None
        else:
            converted = with_uniform_fields(item, ticks_per_second)
        fields[_NAMES.get(name, name)] = converted
    return fields


def _rfc_3339(seconds: float) -> str:
    text = datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")
    return text.replace("+00:00", "Z")
