"""Tests that run the manifests and the image's `etcd` command without Kubernetes' programs."""

import contextlib
import re
import shutil

import pytest

from tests.e2e.kubernetes import soak, stateful_set
from tests.e2e.kubernetes.pods import (
    ETCD_COMMAND,
    MANIFESTS,
    Network,
    Pod,
    image_variables,
    read_manifests,
    start_all,
)
from tests.e2e.kubernetes.process import Failure, run
from tests.harness.paths import DOCS, ROOT
from tests.harness.servers.secure import Authority
from vard_http import __version__
from vard_http._config import load

CLAIM = "3.5.24"


@pytest.mark.parametrize(
    "path",
    [ROOT / "tests/e2e/kubernetes/kubeadm-1.34.yaml", MANIFESTS / "static-pod.yaml"],
    ids=lambda path: path.name,
)
def test_a_static_pod_starts_and_passes_its_probes(path, tmp_path):
    (manifest,) = read_manifests(path)
    authority = Authority(tmp_path)
    pair = authority.issue("node1")
    with contextlib.closing(Network()) as network:
        pod = Pod(manifest, "10.0.0.1", network, tmp_path)
        shutil.copy(authority.ca_file, pod.flag("trusted-ca-file"))
        for prefix in ("", "peer-"):
            shutil.copy(pair.cert_file, pod.flag(f"{prefix}cert-file"))
            shutil.copy(pair.key_file, pod.flag(f"{prefix}key-file"))
        try:
            start_all([pod])
            assert pod.probe("readinessProbe")
        finally:
            pod.kill()


def test_the_stateful_set_keeps_its_data_through_restarts_and_a_replacement(tmp_path):
    stateful_set.run(tmp_path)  # It raises Failure if a probe fails or the key is lost.


def configuration_of_etcd_command(directory, arguments, variables):
    """Runs the `etcd` command on a stand-in for the server, and loads what that was given."""
    stand_in = directory / "vard-http"
    stand_in.write_text('#!/bin/sh\nprintf "%s\\n" "$@"\necho ---\nenv\n')
    stand_in.chmod(0o755)
    path = f"{directory}:{image_variables()['PATH']}"
    output = run([*ETCD_COMMAND, *arguments], variables | {"PATH": path})
    flags, _, environment = output.partition("---\n")
    return load(flags.split(), dict(line.split("=", 1) for line in environment.splitlines()))


@pytest.mark.ci
@pytest.mark.parametrize(
    ("arguments", "variables", "claim"),
    [
        ([], {}, CLAIM),
        (["--claim-version", "3.6.5"], {}, "3.6.5"),
        ([], {"ETCD_CLAIM_VERSION": "3.7.1"}, "3.7.1"),
        ([], {"VARD_CLAIM_VERSION": "3.7.1"}, "3.7.1"),
    ],
)
def test_the_etcd_command_has_a_default_claim(tmp_path, arguments, variables, claim):
    assert configuration_of_etcd_command(tmp_path, arguments, variables).claim_version == claim


@pytest.mark.ci
def test_a_configuration_file_overrides_the_claim_of_the_etcd_command(tmp_path):
    file = tmp_path / "etcd.yaml"
    file.write_text("name: node1\n")
    arguments = [f"--config-file={file}"]
    in_image = configuration_of_etcd_command(tmp_path, arguments, {})
    assert in_image.claim_version == load(arguments, {}).claim_version != CLAIM


@pytest.mark.ci
def test_a_configuration_file_overrides_the_variables_of_the_image(tmp_path):
    file = tmp_path / "etcd.yaml"
    file.write_text("data-dir: /data\n")
    assert load([f"--config-file={file}"], image_variables()).data_dir == "/data"


@pytest.mark.ci
def test_the_stateful_set_opens_only_its_metrics_to_other_namespaces():
    manifests = read_manifests(MANIFESTS / "statefulset.yaml")
    (policy,) = (each["spec"] for each in manifests if each["kind"] == "NetworkPolicy")
    # A source that has only a podSelector matches pods of the policy's own namespace.
    open_ports = [
        rule["ports"]
        for rule in policy["ingress"]
        if {name for source in rule.get("from", ()) for name in source} != {"podSelector"}
    ]
    assert (policy["policyTypes"], open_ports) == (["Ingress"], [[{"port": 2381}]])


@pytest.mark.ci
def test_the_etcd_command_ignores_the_variables_of_the_image(tmp_path):
    in_image = configuration_of_etcd_command(tmp_path, [], image_variables())
    assert in_image == load([f"--claim-version={CLAIM}"], {})


@pytest.mark.ci
def test_the_etcd_command_keeps_the_variables_of_the_user(tmp_path):
    own = {"ETCD_DATA_DIR": "/data", "VARD_LISTEN_METRICS_URLS": "http://127.0.0.1:9000"}
    in_image = configuration_of_etcd_command(tmp_path, [], image_variables() | own)
    assert in_image == load([f"--claim-version={CLAIM}"], own)


@pytest.mark.ci
@pytest.mark.parametrize("name", ["kubeadm.yaml", "static-pod.yaml", "statefulset.yaml"])
def test_a_file_has_the_current_version_and_the_advised_claim(name):
    text = (MANIFESTS / name).read_text()
    assert re.findall(r"image(?:Tag: |: \S+:)(\S+)", text) == [__version__]
    assert re.findall(r"claim-version(?:=|\s+value: )([\d.]+)", text) == [CLAIM]
    assert f"`--claim-version={CLAIM}`" in (DOCS / "reference/compatibility.md").read_text()


@pytest.mark.parametrize("field", ["memory_bytes", "file_bytes"])
def test_the_soak_fails_only_if_growth_continues(field):
    def samples(last_growing_minute):
        sizes = (10 * soak.MIB * min(minute, last_growing_minute) for minute in range(31))
        return [soak.Sample(0, 0, term=2)._replace(**{field: size}) for size in sizes]

    soak.check_growth("n1", samples(15))
    with pytest.raises(Failure, match=f"{field} of n1 still grows"):
        soak.check_growth("n1", samples(30))
