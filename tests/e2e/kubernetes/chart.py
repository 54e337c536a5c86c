"""Finds Helm, and renders the chart without a cluster."""

import json
import shutil
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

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


def render_beside(stateful_set, values, home):
    """Works like `render`, but `lookup` asks a stand-in for an API server with this StatefulSet."""

    def resources(*kinds):
        entries = [{"name": f"{each.lower()}s", "kind": each, "namespaced": True} for each in kinds]
        return {"kind": "APIResourceList", "resources": entries}

    groups = {
        "apps": ["StatefulSet"],
        "policy": ["PodDisruptionBudget"],
        "networking.k8s.io": ["NetworkPolicy"],
    }
    answers = {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"versions": ["v1"]},
        "/api/v1": resources("ConfigMap", "Secret", "Service"),
        "/apis": {
            "groups": [
                {"name": name, "versions": [{"groupVersion": f"{name}/v1", "version": "v1"}]}
                for name in groups
            ]
        },
        **{f"/apis/{name}/v1": resources(*kinds) for name, kinds in groups.items()},
        "/apis/apps/v1/namespaces/shop/statefulsets": {
            "apiVersion": "apps/v1",
            "kind": "StatefulSetList",
            "items": [stateful_set],
        },
    }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            answer = answers.get(self.path.partition("?")[0])
            self.send_response(200 if answer else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer or {}).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        flags = ("--namespace=shop", "--dry-run=server", "--disable-openapi-validation")
        address = f"--kube-apiserver=http://127.0.0.1:{server.server_port}"
        try:
            arguments = ("template", "vard-http", CHART, *flags, address)
            return helm(*arguments, values=IMAGE | values, environment={"HOME": str(home)}).stdout
        finally:
            server.shutdown()
