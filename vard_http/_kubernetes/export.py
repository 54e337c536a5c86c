"""Turns stored objects into manifests for `kubectl apply`, without what the cluster assigns."""

from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import Any, Final

from vard_http._kubernetes.decoding import Document, dig, dig_list
from vard_http._kubernetes.objects import (
    CLAIMS,
    NAMESPACES,
    SECRETS,
    SERVICES,
    VOLUMES,
    Object,
    is_regenerated,
)

_KEPT_METADATA: Final = ("name", "namespace", "labels", "annotations")

_ASSIGNED_ANNOTATIONS: Final = (
    "deployment.kubernetes.io/revision",
    "kubectl.kubernetes.io/last-applied-configuration",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
)

_JOB_UID_LABELS: Final = ("controller-uid", "batch.kubernetes.io/controller-uid")

_FIRST_RESOURCES: Final = (NAMESPACES, "serviceaccounts", SECRETS, "configmaps", CLAIMS)
"""kubectl applies manifests in order, and pods need these."""


def top_level(objects: Mapping[str, Object]) -> Iterator[Object]:
    """Yields the objects that no other would create again, in the order in which to apply them."""
    uids = {each.uid for each in objects.values() if each.namespace}
    for each in sorted(objects.values(), key=_order):
        is_controlled = any(
            owner.get("controller") and owner.get("uid") in uids for owner in each.owners
        )
        if is_controlled and each.resource not in (SECRETS, CLAIMS):  # No owner has their data.
            continue
        if not (each.is_terminating or is_regenerated(each, objects)):
            yield each


def _order(each: Object) -> tuple[int, str]:
    return (*_FIRST_RESOURCES, each.resource).index(each.resource), each.key


def manifest(each: Object) -> Document:
    document = deepcopy(each.document)
    document.pop("status", None)
    metadata = document.get("metadata")
    _remove(dig(metadata, "annotations"), *_ASSIGNED_ANNOTATIONS)
    spec = document.get("spec")
    if each.resource == SERVICES:
        _remove_addresses(spec, str(dig(metadata, "managedFields")))
    elif each.resource == VOLUMES and isinstance(spec, dict):
        # Its claim is gone, so Kubernetes would otherwise reclaim the storage at once.
        spec["persistentVolumeReclaimPolicy"] = "Retain"
    elif each.resource == "pods":
        _remove(spec, "nodeName", "ephemeralContainers", "priority")
    elif each.resource == "jobs" and not dig(spec, "manualSelector"):
        _remove(spec, "selector")
        _remove(dig(metadata, "labels"), *_JOB_UID_LABELS)
        _remove(dig(spec, "template", "metadata", "labels"), *_JOB_UID_LABELS)
    elif each.resource == SECRETS and each.get("type") == "kubernetes.io/service-account-token":
        _remove(document, "data")  # The token is bound to the old account's UID.
    document["metadata"] = {
        name: value for name in _KEPT_METADATA if (value := dig(metadata, name))
    }
    return document


def _remove_addresses(spec: Any, managed_fields: str) -> None:
    """Removes the cluster IPs and node ports that Kubernetes has assigned to a Service.

    It keeps those that a client has chosen, which have a field manager.
    """
    if dig(spec, "clusterIP") != "None" and "f:clusterIP" not in managed_fields:
        _remove(spec, "clusterIP", "clusterIPs")
    if "f:healthCheckNodePort" not in managed_fields:
        _remove(spec, "healthCheckNodePort")
    if "f:nodePort" not in managed_fields:
        for port in dig_list(spec, "ports"):
            _remove(port, "nodePort")


def _remove(mapping: Any, *names: str) -> None:
    if isinstance(mapping, dict):
        for name in names:
            mapping.pop(name, None)
