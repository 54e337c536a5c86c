"""Shows a value that Kubernetes has stored by the name of its object, or as YAML.

The decoders are slow to import, so that waits until there is such a value.
"""

import sys
from typing import TYPE_CHECKING

from vard_http._util.formatting import format_size, printable_path
from vard_http._vardctl.output.formatting import shorten
from vard_http.client.requests import raw

if TYPE_CHECKING:
    from vard_http._protobuf.kubernetes import StoredObject


def object_in(value: bytes) -> StoredObject | None:
    """Returns the Kubernetes object that `value` holds, or None."""
    # Kubernetes starts protobuf and encrypted values with "k8s", and its JSON has an apiVersion.
    if not (value.startswith(b"k8s") or (value.startswith(b"{") and b'"apiVersion"' in value)):
        return None
    from vard_http._protobuf.kubernetes import describe

    return describe(value)


def is_kubernetes_object(key: str | bytes, value: bytes | None) -> bool:
    """Returns whether an API server has stored the value. A user's own manifest does not count."""
    if value is None or object_in(value) is None:
        return False
    from vard_http._protobuf.kubernetes import is_owned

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


def manager_of(key: str | bytes, old: bytes | None, new: bytes | None) -> str:
    """Returns who has changed a Kubernetes object, such as `helm`, or an empty string."""
    if not is_kubernetes_object(key, new):
        return ""
    from vard_http._kubernetes.managers import changed_by

    return printable_path(raw(changed_by(old, new)))


def decodes_by_default(*values: bytes | None, show_secrets: bool) -> bool:
    """Returns whether a diff decodes Kubernetes objects unless the user has chosen.

    A script gets a diff of the stored bytes, unless that would reveal a Secret.
    """
    return sys.stdout.isatty() or (has_secret(*values) and not show_secrets)


def has_secret(*values: bytes | None) -> bool:
    """Returns whether one of the values is a Kubernetes Secret."""
    objects = (object_in(value) for value in values if value)
    return any(stored and stored.kind == "Secret" for stored in objects)


def comparable(
    key: bytes, old: bytes | None, new: bytes | None, *, show_secrets: bool
) -> tuple[bytes | None, bytes | None]:
    """Returns two values as YAML if one is a Kubernetes object, and otherwise as they are."""
    if not (is_kubernetes_object(key, old) or is_kubernetes_object(key, new)):
        return old, new
    from vard_http._kubernetes.display import render_pair

    texts = render_pair(old, new, show_secrets=show_secrets)
    before, after = (raw(text.removesuffix("\n")) or None for text in texts)
    return before, after
