"""Shows a value that Kubernetes has stored by the kind and name of its object."""

from typing import TYPE_CHECKING

from vard_http.backup.tree import printable_path
from vard_http.client.requests import raw
from vard_http.ctl.output.formatting import shorten
from vard_http.monitoring.diagnosis.units import format_size

if TYPE_CHECKING:
    from vard_http.pb.kubernetes import StoredObject


def object_in(value: bytes) -> "StoredObject | None":
    """Returns the Kubernetes object that `value` holds, or None."""
    # Kubernetes starts protobuf and encrypted values with "k8s", and its JSON has an apiVersion.
    if not (value.startswith(b"k8s") or (value.startswith(b"{") and b'"apiVersion"' in value)):
        return None
    from vard_http.pb.kubernetes import describe  # this is slow to import and rarely needed

    return describe(value)


def is_kubernetes_object(key: str | bytes, value: bytes | None) -> bool:
    """Returns whether an API server has stored the value. A user's own manifest does not count."""
    if value is None or object_in(value) is None:
        return False
    from vard_http.pb.kubernetes import is_owned

    return is_owned(raw(key), value)


def binary_object_label(value: bytes) -> str | None:
    """Returns text such as `<Pod default/web-0>` to show in place of an unreadable object."""
    stored = object_in(value)
    if stored is None or stored.format == "json":
        return None
    return f"<{printable_path(raw(stored.summary))}>"


def preview(value: bytes, width: int) -> str:
    """Returns a value, or the label of its object, as one line of at most `width` characters."""
    label = binary_object_label(value)
    return shorten(value if label is None else raw(label), width)


def binary_object_notice(value: bytes) -> str | None:
    """Returns `binary_object_label` with the size, and with how to get the bytes."""
    label = binary_object_label(value)
    return label and f"{label} {format_size(len(value))}; redirect the output to get the bytes"
