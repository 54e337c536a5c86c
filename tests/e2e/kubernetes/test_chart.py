"""Renders the chart, and gives the server what a pod would get. `make kubernetes` installs it."""

import json
import random
import re
import shlex
import shutil

import pytest
import yaml

from scripts import statefulset_manifest
from tests.e2e.kubernetes.chart import CHART, HELM, IMAGE, render, render_beside
from tests.e2e.kubernetes.pods import expand
from tests.e2e.kubernetes.process import Failure
from tests.e2e.kubernetes.stateful_set import STATEFUL_SET
from vard_http import __version__
from vard_http._cli.resize import resize
from vard_http._config import load
from vard_http._resize.rollout import Rollout

pytestmark = [
    pytest.mark.skipif(HELM is None, reason="needs helm; run `make helm`"),
    pytest.mark.ci,
]

ISSUED = {"secureTransport": True, "issuerRef": {"name": "ca"}}
EXISTING = {"secureTransport": True, "existingSecret": "own"}
NO_KEYS = {"auth": {"peer": EXISTING, "rbac": {"create": False}}}
"""Saves the time for generating keys."""


def objects(values, *arguments):
    items = filter(None, yaml.safe_load_all(render(values, *arguments)))
    return {(item["kind"], item["metadata"]["name"]): item for item in items}


def pod_of(item):
    return item["spec"]["template"]["spec"]


def job_of(rendered):
    return next(item for item in rendered.values() if item["kind"] == "Job")


def configuration(rendered, name="vard-http"):
    (container,) = pod_of(rendered["StatefulSet", name])["containers"]
    variables = {entry["name"]: entry.get("value", "") for entry in container["env"]}
    variables["POD_NAME"] = f"{name}-0"
    variables["INITIAL_CLUSTER"] = rendered["ConfigMap", name]["data"]["initial-cluster"]
    return load([expand(part, variables) for part in container["command"][1:]], variables)


@pytest.mark.parametrize("seed", range(24))
def test_any_combination_of_features_gives_valid_commands_with_their_files(seed):
    choice = random.Random(seed).choice
    places = [{"url": "s3://bucket/a"}, {"existingClaim": "a"}, {"existingClaim": "b"}]
    origins = [
        {},
        {"startFromSnapshot": {"enabled": True, **choice(places)}},
        {"standbyOf": "http://old:2379"},
        {"standbyOf": ["https://a:1", "https://b:1"], "standbyTls": {"existingSecret": "old"}},
    ]
    values = {
        "replicaCount": choice([1, 3, 5]),
        "auth": {
            "rbac": choice([{"create": False}, {"rootPassword": "1"}, {"existingSecret": "root"}]),
            "client": choice([{}, ISSUED, EXISTING | {"enableAuthentication": True}]),
            "peer": choice([{}, {"secureTransport": False}, ISSUED, EXISTING]),
        },
        "backup": choice([{}, *places]),
        "autoCompactionRetention": choice(["", "5m", 1_000_000]),
        "extraEnvVars": choice([[], [{"name": "ETCD_AUTO_COMPACTION_RETENTION", "value": "2"}]]),
        **choice(origins),
    }
    rendered = objects(values)
    config = configuration(rendered)
    assert config.warnings == ()
    assert len(config.initial_cluster) == values["replicaCount"]

    job = pod_of(job_of(rendered))
    options = resize.make_context("resize", job["containers"][0]["command"][2:]).params
    assert options["keep"] == sum(config.initial_cluster.values(), ())
    assert len({*options["keep"], *options["remove"]}) == 5
    assert options["trust_urls"], "an upgrade must be able to repair a cluster that is down"

    for pod in (job, pod_of(rendered["StatefulSet", "vard-http"])):
        (container,) = pod["containers"]
        mounts = {each["name"]: each["mountPath"] for each in container.get("volumeMounts", ())}
        assert mounts.keys() - {"data"} == {volume["name"] for volume in pod.get("volumes", ())}
        assert len(set(mounts.values())) == len(mounts)
        for path in re.findall(r"=(/\S+)", " ".join(container["command"])):
            assert path.startswith(tuple(mounts.values()))


@pytest.mark.ci
@pytest.mark.parametrize(("tag", "serves_v2"), [("0.13.0", False), ("0.14.0", True), ("", True)])
def test_the_last_release_gets_the_flags_that_it_needs_to_start(tag, serves_v2):
    values = {"image": IMAGE.get("image", {}) | {"tag": tag}}
    pod = pod_of(objects(NO_KEYS | values)["StatefulSet", "vard-http"])
    assert ("--enable-v2=false" not in str(pod)) == serves_v2


def test_a_service_mesh_is_told_that_the_peer_port_is_plain_tcp():
    ports = objects(NO_KEYS)["Service", "vard-http-headless"]["spec"]["ports"]
    assert {"name": "peer", "port": 2380, "appProtocol": "tcp"} in ports


def test_the_replica_count_is_not_in_the_pod_template():
    one, five = (objects(NO_KEYS | {"replicaCount": size}) for size in (1, 5))
    assert pod_of(one["StatefulSet", "vard-http"]) == pod_of(five["StatefulSet", "vard-http"])


@pytest.mark.parametrize(
    ("change", "restarts"),
    [
        ({"replicaCount": 5}, False),
        ({"pdb": {"create": False}}, False),
        ({"podAnnotations": {"a": "b"}}, True),
        ({"logLevel": "debug"}, True),
    ],
)
def test_a_change_gets_a_new_job_that_knows_whether_pods_restart(change, restarts):
    before, after = objects(NO_KEYS), objects(NO_KEYS | change)
    assert job_of(before)["metadata"]["name"] != job_of(after)["metadata"]["name"]
    stored = before["ConfigMap", "vard-http"]["data"]
    (container,) = pod_of(job_of(after))["containers"]
    variables = {}
    for entry in container["env"]:
        source = entry.get("valueFrom", {}).get("configMapKeyRef")
        variables[entry["name"]] = stored[source["key"]] if source else entry["value"]
    assert Rollout.from_variables(variables)[:2] == (restarts, 3)
    assert container["resources"]["limits"].keys() == {"cpu", "memory"}


def test_the_arguments_of_a_restore_arrive_unchanged():
    name, time = 'it\'s \\ "a".db', "--to-time=2026-01-31 12:00Z"
    source = {"enabled": True, "existingClaim": "a", "snapshotFilename": name, "extraArgs": [time]}
    config = configuration(objects(NO_KEYS | {"startFromSnapshot": source}))
    bump = ["--bump-revision=1000000000", "--mark-compacted"]
    assert shlex.split(config.initial_restore) == [f"/mnt/a/{name}", *bump, time]


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"replicaCount": 2}, "replicaCount"),
        ({"replicas": 5}, "unknown values: replicas;"),
        ({"auth": {"client": {"secure": True}}}, "unknown values: auth.client.secure;"),
        ({"auth": {"client": {"existingSecret": "a"}}}, "set its secureTransport"),
        ({"image": {}}, "set image.registry"),
        ({"image": {"repository": "bitnamilegacy/etcd"}}, "set image.registry"),
        ({"backup": {"interval": 3600}}, "interval"),
        ({"disasterRecovery": {"enabled": True}}, "use backup"),
        ({"startFromSnapshot": {"url": "s3://a"}}, "would start empty"),
        ({"standbyOf": "http://a:1"}, "the users come with the data"),
    ],
)
def test_a_mistake_is_rejected(values, reason):
    with pytest.raises(Failure, match=reason):
        render(values)


TLS = {"auth": NO_KEYS["auth"] | {"client": EXISTING}}
BACKUP = {"url": "s3://bucket/a"}


@pytest.mark.parametrize(
    ("before", "after", "lost"),
    [
        (TLS | {"backup": BACKUP}, {}, "--cert-file, --backup-dir"),
        ({"extraArgs": ["--backup-dir=/mnt/a"]}, {}, "--backup-dir"),
        ({"backup": BACKUP | {"recipients": ["age1a"]}}, {"backup": BACKUP}, "--backup-recipient"),
        (
            {"auth": NO_KEYS["auth"] | {"client": EXISTING | {"enableAuthentication": True}}},
            TLS,
            "--client-cert-auth",
        ),
    ],
)
def test_an_upgrade_drops_a_protection_only_with_a_fresh_consent(before, after, lost, tmp_path):
    running = objects(NO_KEYS | before)["StatefulSet", "vard-http"] | {"status": {}}
    running["metadata"]["generation"] = 1
    render_beside(running, NO_KEYS | before, tmp_path)
    with pytest.raises(Failure, match=f"would lose {lost}[.]") as refusal:
        render_beside(running, NO_KEYS | after, tmp_path)
    ((name, value),) = re.findall(
        r"annotate .* statefulset vard-http (\S+)=(\d+)`", str(refusal.value)
    )
    running["metadata"]["annotations"][name] = value
    render_beside(running, NO_KEYS | after, tmp_path)
    running["metadata"]["generation"] += 1
    with pytest.raises(Failure, match="would lose"):
        render_beside(running, NO_KEYS | after, tmp_path)


def test_as_a_subchart_it_has_bitnamis_names(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/vard-http")
    dependency = {"name": "vard-http", "version": __version__, "alias": "etcd"}
    parent = {"apiVersion": "v2", "name": "app", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    values = {"etcd": {**IMAGE, "prefix": "/app", "auth": {"rbac": {"rootPassword": "a"}}}}
    rendered = objects(values, tmp_path, "app")
    assert {("Service", "app-etcd"), ("Service", "app-etcd-headless")} < rendered.keys()
    assert rendered["Secret", "app-etcd"]["data"] == {"etcd-root-password": "YQ=="}
    annotations = rendered["StatefulSet", "app-etcd"]["metadata"]["annotations"]
    assert annotations["vard-http/ignored-values"] == "prefix"


def test_the_alerts_and_the_dashboard_query_the_job_of_the_service_monitor():
    enabled = {"enabled": True, "additionalLabels": {"release": "prometheus"}}
    metrics = dict.fromkeys(["serviceMonitor", "prometheusRule", "dashboard"], enabled)
    rendered = objects(NO_KEYS | {"metrics": metrics})
    (endpoint,) = rendered["ServiceMonitor", "vard-http"]["spec"]["endpoints"]
    for key in [("PrometheusRule", "vard-http"), ("ConfigMap", "vard-http-dashboard")]:
        jobs = set(re.findall(r'job=\\*"([^"\\]+)', json.dumps(rendered[key])))
        assert jobs == {endpoint["relabelings"][0]["replacement"]}
        assert rendered[key]["metadata"]["labels"]["release"] == "prometheus"


def test_the_schema_has_every_value():
    def check(values, schema):
        if "properties" in schema:
            assert values.keys() == schema["properties"].keys()
            for key, value in values.items():
                check(value, schema["properties"][key])

    check(
        *(
            yaml.safe_load((CHART / name).read_text())
            for name in ("values.yaml", "values.schema.json")
        )
    )


def test_the_plain_manifest_is_current_and_keeps_its_immutable_fields():
    assert statefulset_manifest.PATH.read_text() == statefulset_manifest.manifest()
    spec = STATEFUL_SET["spec"]
    assert spec["serviceName"] == "vard-http-members"
    assert spec["selector"] == {"matchLabels": {"app.kubernetes.io/name": "vard-http"}}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}
    assert spec["volumeClaimTemplates"] == [{"metadata": {"name": "data"}, "spec": claim}]


def test_helm_prints_the_jobs_log_only_on_request():
    """The annotation for that crashes the Helm controller of Flux."""
    annotation = "helm.sh/hook-output-log-policy"
    assert annotation not in render(NO_KEYS)
    job = job_of(objects(NO_KEYS | {"preUpgradeJob": {"printLogs": True}}))
    assert job["metadata"]["annotations"][annotation] == "hook-failed,hook-succeeded"
