"""The real apiserver validate the manifests in config/kubernetes."""

from http import HTTPStatus

from tests.e2e.kubernetes import stateful_set
from tests.e2e.kubernetes.apiserver import ApiServer
from tests.e2e.kubernetes.pods import MANIFESTS, Manifest, read_manifests
from tests.e2e.kubernetes.process import Failure

RESOURCES = {
    "ConfigMap": "configmaps",
    "NetworkPolicy": "networkpolicies",
    "Pod": "pods",
    "PodDisruptionBudget": "poddisruptionbudgets",
    "Service": "services",
    "ServiceAccount": "serviceaccounts",
    "StatefulSet": "statefulsets",
}


def validate_manifests(apiserver: ApiServer) -> None:
    """Creates every object, with strict field validation and Pod Security. Raises Failure."""
    restricted = stateful_set.NAMESPACE
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    namespace = {"metadata": {"name": restricted, "labels": labels}}
    _post(apiserver, "/api/v1/namespaces", namespace, HTTPStatus.CREATED)
    # No controller manager runs that would create the accounts and the StatefulSet's pods.
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
    for item in (account, *stateful_set.OBJECTS, stateful_set.pod_manifest(0)):
        _create(apiserver, restricted, item)
    (static_pod,) = read_manifests(MANIFESTS / "static-pod.yaml")
    for item in (account, static_pod):
        _create(apiserver, "kube-system", item)

    # These rejections show that both checks are active.
    misspelt = {**static_pod, "spec": {**static_pod["spec"], "hostNetwrok": True}}
    _create(apiserver, "kube-system", misspelt, HTTPStatus.BAD_REQUEST)
    as_root = stateful_set.pod_manifest(1)
    del as_root["spec"]["securityContext"]
    _create(apiserver, restricted, as_root, HTTPStatus.FORBIDDEN)


def _create(
    apiserver: ApiServer, namespace: str, item: Manifest, expected: int = HTTPStatus.CREATED
) -> None:
    version = item["apiVersion"]
    base = "/api/v1" if version == "v1" else f"/apis/{version}"
    _post(apiserver, f"{base}/namespaces/{namespace}/{RESOURCES[item['kind']]}", item, expected)


def _post(apiserver: ApiServer, path: str, item: Manifest, expected: int) -> None:
    status, text = apiserver.request("POST", f"{path}?fieldValidation=Strict", item)
    if status != expected:
        raise Failure(f"POST {path}: status {status} instead of {expected}, {text[:1000]!r}")
