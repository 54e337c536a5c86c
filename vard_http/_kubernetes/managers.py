"""Names who changed an object, from its managedFields. The store only ever sees the API server.

A client chooses its own name there, so this is a hint and no audit. Nothing records who has deleted
an object, or has only removed fields from it.
"""

from typing import Any

from vard_http._kubernetes.decoding import Document, Unreadable, decode, dig, dig_list


def changed_by(old: bytes | None, new: bytes | None) -> str:
    """Returns the field managers that have written between two values, or an empty string."""
    try:
        before, after = ({} if value is None else decode(value) for value in (old, new))
    except Unreadable:
        return ""
    return managers_between(before, after)


def managers_between(before: Document, after: Document) -> str:
    old_entries, entries = (dig_list(each, "metadata", "managedFields") for each in (before, after))
    known = set(map(_stamp, old_entries))
    latest = max(map(_time, old_entries), default="")
    # An entry from before the old value's last write has come back through an undo.
    recent = [entry for entry in entries if not _time(entry) or _time(entry) >= latest]
    writers = [entry for entry in recent if _stamp(entry) not in known]
    if not writers:
        # Times have whole seconds, and scaling records none, so a write may leave its entry as is.
        writers = [each for each in recent if _owns_a_change(each.get("fieldsV1"), before, after)]
    return ",".join(sorted({str(entry["manager"]) for entry in writers if entry.get("manager")}))


def _time(entry: Document) -> str:
    return str(entry.get("time") or "")


def _stamp(entry: Document) -> tuple[str, ...]:
    return tuple(str(entry.get(name)) for name in ("manager", "operation", "subresource", "time"))


def _owns_a_change(owned: Any, old: Any, new: Any) -> bool:
    """Returns whether a field was set within `owned`, a tree in which `f:NAME` is a field."""
    if not isinstance(owned, dict) or new is None:
        return False
    if isinstance(new, dict) and owned:
        names = (name.removeprefix("f:") for name in owned if name.startswith("f:"))
        return any(
            _owns_a_change(owned[f"f:{name}"], dig(old, name), new.get(name)) for name in names
        )
    is_removal = isinstance(old, list) and isinstance(new, list) and len(new) < len(old)
    return bool(old != new) and not is_removal
