"""Tells what Kubernetes does by itself from what people and their tools have changed."""

from typing import Final

from vard_http._kubernetes.decoding import Document
from vard_http._kubernetes.objects import ENDPOINTS, Object

_COMPONENTS: Final = frozenset(
    {"k3s", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"}
)

_IN_EVERY_NAMESPACE: Final = (("configmaps", "kube-root-ca.crt"), ("serviceaccounts", "default"))


def is_routine(old: Object | None, new: Object | None, managers: str) -> bool:
    """Returns whether the change from `old` to `new` is one that Kubernetes makes by itself.

    What cannot be read is never routine. `managers` are joined by commas.
    """
    subject = new or old
    if subject is None or not subject.document:
        return False
    if old and old.is_terminating:
        return True
    if old and new and _without_status(old.document) == _without_status(new.document):
        return True
    if managers:
        return _COMPONENTS.issuperset(managers.split(","))
    return (
        subject.has_controller
        or subject.resource in (ENDPOINTS, "ranges", "ipaddresses")
        or (subject.resource, subject.name) in _IN_EVERY_NAMESPACE
    )


def _without_status(document: Document) -> Document:
    metadata = document.get("metadata")
    if isinstance(metadata, dict):
        metadata = metadata | {"managedFields": None}
    return document | {"metadata": metadata, "status": None}
