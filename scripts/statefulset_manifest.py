"""Writes config/kubernetes/statefulset.yaml from the Helm chart."""

import re

from tests.e2e.kubernetes.chart import render
from tests.e2e.kubernetes.pods import MANIFESTS

PATH = MANIFESTS / "statefulset.yaml"

HEADER = """\
# This file runs three members for the applications of one namespace. See docs/guides/kubernetes.md.
#
#   kubectl apply --namespace NAMESPACE -f statefulset.yaml
#
# Change the image's registry first. Clients connect to http://vard-http:2379.
# `make generate` writes it from the chart in config/helm.
"""

VALUES = {
    "plainManifest": True,
    "auth": {"rbac": {"create": False}, "peer": {"secureTransport": False}},
    "podAntiAffinityPreset": "hard",
    "networkPolicy": {
        "allowExternal": False,
        "extraIngress": [{"ports": [{"port": 2379}], "from": [{"podSelector": {}}]}],
    },
}


def manifest() -> str:
    # Versions of Helm differ in their empty lines.
    return HEADER + re.sub(r"(?m)^(# Source: .*)?\n", "", render(VALUES)).removeprefix("---\n")


if __name__ == "__main__":
    PATH.write_text(manifest())
