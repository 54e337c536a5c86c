"""An object under its key, and what both say about its place in the cluster.

Keys here lack the API server's prefix. They are RESOURCE/NAME or RESOURCE/NAMESPACE/NAME, so even
an encrypted object can be identified. A custom resource is GROUP/PLURAL.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from functools import cached_property
from typing import Any, Final

from vard_http._kubernetes.decoding import Document, Unreadable, decode, dig, dig_list
from vard_http._protobuf.kubernetes import describe

NAMESPACES: Final = "namespaces"
SERVICES: Final = "services/specs"
ENDPOINTS: Final = "services/endpoints"
SECRETS: Final = "secrets"
CLAIMS: Final = "persistentvolumeclaims"
VOLUMES: Final = "persistentvolumes"
DEFINITIONS: Final = "apiextensions.k8s.io/customresourcedefinitions"

CLUSTER_IDENTITY: Final = f"{NAMESPACES}/kube-system"
"""It cannot be deleted, so its UID identifies a cluster."""

EPHEMERAL: Final = ("events", "leases", "masterleases")
"""These resources describe running processes, so their past is of no use."""

_SERVER_GROUPS: Final = ("apiextensions.k8s.io", "apiregistration.k8s.io")
"""Their keys look like those of custom resources."""

_SHORT_NAMES: Final = {
    "cj": "cronjob",
    "cm": "configmap",
    "crd": "customresourcedefinition",
    "deploy": "deployment",
    "ds": "daemonset",
    "hpa": "horizontalpodautoscaler",
    "ing": "ingress",
    "netpol": "networkpolicy",
    "ns": "namespace",
    "pdb": "poddisruptionbudget",
    "po": "pod",
    "pv": "persistentvolume",
    "pvc": "persistentvolumeclaim",
    "rs": "replicaset",
    "sa": "serviceaccount",
    "sts": "statefulset",
    "svc": "service",
}


class Object:
    """Holds a stored Kubernetes object, and decodes it on demand.

    `revision` is the key's mod revision, and `created` its create revision.
    """

    def __init__(self, key: str, value: bytes, revision: int = 0, created: int = 0) -> None:
        self.key = key
        self.value = value
        self.revision = revision
        self.created = created
        parts = key.split("/")
        has_group = "." in parts[0]
        length = 2 if has_group or parts[0] == "services" else 1
        self.resource = "/".join(parts[:length])
        self.namespace = "/".join(parts[length:-1])
        self.name = parts[-1]
        self.is_custom = has_group and parts[0] not in _SERVER_GROUPS

    def __str__(self) -> str:
        return f"{self.kind}/{self.name}"

    @cached_property
    def document(self) -> Document:
        """Returns the decoded object, which is empty if it is encrypted or otherwise unreadable."""
        with suppress(Unreadable):
            return decode(self.value)
        return {}

    @cached_property
    def kind(self) -> str:
        """Returns the object's kind in lowercase, or else the plural in its key."""
        stored = describe(self.value)
        return stored.kind.lower() if stored and stored.kind else self._plural

    @property
    def _plural(self) -> str:
        return "services" if self.resource == SERVICES else self.resource.rpartition("/")[2]

    def get(self, *path: str) -> Any:
        return dig(self.document, *path)

    @property
    def uid(self) -> str:
        return str(self.get("metadata", "uid") or "")

    @property
    def owners(self) -> list[Document]:
        return dig_list(self.document, "metadata", "ownerReferences")

    @property
    def owner_uids(self) -> list[str]:
        return [str(owner.get("uid")) for owner in self.owners]

    @property
    def has_controller(self) -> bool:
        return any(owner.get("controller") for owner in self.owners)

    @property
    def is_terminating(self) -> bool:
        return bool(self.get("metadata", "deletionTimestamp"))

    @property
    def is_finished_job(self) -> bool:
        return self.resource == "jobs" and any(
            condition.get("type") in ("Complete", "Failed") and condition.get("status") == "True"
            for condition in dig_list(self.document, "status", "conditions")
        )

    def is_of_kind(self, typed: str) -> bool:
        """Returns whether the object is of the given kind.

        It accepts a kind as kubectl does: `Deployment`, `deployments.apps` or `deploy`.
        """
        name, _, group = typed.lower().partition(".")
        name = _SHORT_NAMES.get(name, name)
        own_group = self.resource if self.is_custom else str(self.get("apiVersion"))
        if group and group != own_group.partition("/")[0]:
            return False
        return name in (self.kind, f"{self.kind}es") or self._plural in (name, f"{name}s")


def parse_time(text: object) -> float:
    """Returns the seconds since 1970, or 0 for anything but a time."""
    with suppress(ValueError, OverflowError):
        return datetime.fromisoformat(str(text)).timestamp()
    return 0


def by_key(objects: Iterable[Object]) -> dict[str, Object]:
    return {each.key: each for each in objects}


def is_regenerated(each: Object, others: Mapping[str, Object]) -> bool:
    """Returns whether a controller creates a current one, beside which the old would be stale."""
    if each.resource == ENDPOINTS:
        service = others.get(f"{SERVICES}/{each.namespace}/{each.name}")
        return bool(service and service.get("spec", "selector"))
    if each.resource == "configmaps":
        return each.name == "kube-root-ca.crt"
    if each.resource == "jobs":
        return each.has_controller and not each.is_finished_job
    if each.resource in ("pods", "endpointslices"):
        return each.has_controller
    return any(owner.get("kind") == "Pod" for owner in each.owners)


def with_dependents(root: Object, objects: Mapping[str, Object]) -> list[Object]:
    """Returns an object with all that its deletion takes along."""
    dependents: dict[str, list[Object]] = {}
    # Decoding a whole cluster takes long, and most objects own nothing.
    may_own = any(root.uid.encode() in each.value for each in objects.values() if each is not root)
    for each in objects.values() if may_own else ():
        for owner in each.owners:
            # The UID of an encrypted object is unknown, but its kind and name are not.
            is_root = owner.get("name") == root.name and root.is_of_kind(str(owner.get("kind")))
            uid = "" if is_root and not root.uid else str(owner.get("uid"))
            dependents.setdefault(uid, []).append(each)
    found = [root]
    endpoints = objects.get(f"{ENDPOINTS}/{root.namespace}/{root.name}")
    if root.resource == SERVICES and endpoints:
        found.append(endpoints)
    for each in found:  # The loop also visits what it appends.
        found.extend(dependents.pop(each.uid, ()))
    return list(by_key(found).values())
