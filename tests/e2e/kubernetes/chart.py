"""Finds Helm, and renders the chart without a cluster."""

import json
import shutil
import subprocess

from tests.e2e.kubernetes.process import Failure
from tests.harness.paths import ROOT

CHART = ROOT / "config/helm/vard-http"
HELM = shutil.which("helm") or shutil.which("helm", path=ROOT / "build/helm/bin")
"""`make helm` installs it."""

IMAGE = {"image": {"registry": "registry.example.com"}}


def helm(*arguments, values=None, environment=None):
    """Returns the completed process. Without `environment` it finds no cluster. Raises Failure."""
    if HELM is None:
        raise Failure("helm is needed; put it on the PATH, or run `make helm`")
    result = subprocess.run(
        [HELM, *map(str, arguments), *([] if values is None else ["--values=-"])],
        input=json.dumps(values),
        env=environment or {"HOME": str(ROOT / "build/helm-home")},
        capture_output=True,
        text=True,
    )
    if result.returncode:
        raise Failure(f"helm {arguments[0]}: {result.stderr}")
    return result


def render(values, chart=CHART, release="vard-http"):
    flags = ("--namespace=shop", "--kube-version=1.34.0")
    return helm("template", release, chart, *flags, values=IMAGE | values).stdout
