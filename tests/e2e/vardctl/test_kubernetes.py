"""`vardctl kubernetes` and decoding, without controllers. `make kubernetes` has the real ones."""

import json
import random
import re
import time
from base64 import b64decode
from unittest import mock

import pytest
import yaml

from tests.e2e.inputs.output import _Terminal
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.paths import ROOT
from tests.harness.samples.kube_values import in_json, message, metadata, pod, protobuf, secret
from tests.harness.servers.backups import metric
from tests.harness.servers.standby import CHECK_ERRORS, client, url_of
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http import embed
from vard_http._backup.locations.times import format_time
from vard_http._history import scan as history_scan
from vard_http._kubernetes.decoding import decode
from vard_http._kubernetes.objects import parse_time
from vard_http._util import clocks
from vard_http._vardctl.commands.kubernetes import present, undelete

TERMINATING = {"deletionTimestamp": "2026-01-01T00:00:00Z"}
DEFINITION = "apiextensions.k8s.io/customresourcedefinitions/widgets.example.com"
SERVICE = {"clusterIPs": ["10.96.0.5"], "ports": [{"nodePort": 30009}], "selector": {"a": "b"}}


def volume(policy="Retain", claim="PersistentVolumeClaim/data"):
    spec = {"persistentVolumeReclaimPolicy": policy, "claimRef": {"uid": claim}}
    return in_json("PersistentVolume", "disk", spec=spec)


CLUSTER = {
    "namespaces/kube-system": in_json("Namespace", "kube-system"),
    "persistentvolumes/disk": volume(),
    "clusterroles/shop": in_json("ClusterRole", "shop"),
    "configmaps/shop-2/shop": in_json("ConfigMap", "shop"),
    "ranges/servicenodeports": protobuf("RangeAllocation", metadata(""), (2, "30000-32767")),
    "ranges/serviceips": in_json("RangeAllocation", "", range="10.96.0.0/24", data="AQ=="),
    DEFINITION: in_json("CustomResourceDefinition", "widgets.example.com"),
}
SHOP = {
    "replicasets/shop/web-1": in_json("ReplicaSet", "web-1", "Deployment/web"),
    "deployments/shop/web": in_json("Deployment", "web", status={"replicas": 1}),
    "services/specs/shop/web": in_json("Service", "web", spec=SERVICE),
    "secrets/shop/database": in_json("Secret", "database", data={"password": "c2VjcmV0"}),
    "configmaps/shop/owned": in_json("ConfigMap", "owned", "ClusterRole/shop"),
    "persistentvolumeclaims/shop/data": in_json(
        "PersistentVolumeClaim", "data", spec={"volumeName": "disk"}
    ),
    "example.com/widgets/shop/blue": in_json("Widget", "blue"),
    "namespaces/shop": in_json("Namespace", "shop"),
}
DERIVED = {
    "pods/shop/web-1-a": in_json("Pod", "web-1-a", "ReplicaSet/web-1"),
    "services/endpoints/shop/web": in_json("Endpoints", "web"),
    "events/shop/web.1": in_json("Event", "web.1"),
    "configmaps/shop/leaving": in_json("ConfigMap", "leaving", meta=TERMINATING),
}


class Store:
    def __init__(self, server, connected):
        self.url = url_of(server)
        self.client = connected

    def write(self, values):
        """Deletes the keys whose value is None. Returns a revision after the writes."""
        for key, value in values.items():
            if value is None:
                self.client.delete(f"/registry/{key}")
            else:
                self.client.put(f"/registry/{key}", value)
        return self.client.put("clock", "")

    def shop(self):
        stored = {kv.name.removeprefix("/registry/"): kv for kv in self.client.range("/registry/")}
        in_order = sorted(stored.items(), key=lambda item: item[1].revision)
        return {key: kv.value for key, kv in in_order if "/shop/" in key or key in SHOP}

    def delete_shop(self):
        self.write({"namespaces/shop": in_json("Namespace", "shop", meta=TERMINATING)})
        self.write({"deployments/shop/web": in_json("Deployment", "web", status={})})
        return self.write(dict.fromkeys(self.shop()))

    def vardctl(self, line):
        timeouts = f"--timeout={TIMEOUT_SECONDS}s --total-timeout={TIMEOUT_SECONDS}s"
        return run_with_environment(f"--endpoints {self.url} {timeouts} {line}".split(), {})

    def on_terminal(self, line):
        with mock.patch("tests.harness.clients.vardctl._pipe", _Terminal):
            return self.vardctl(line)

    def undelete(self, options="--yes"):
        return self.vardctl(f"kubernetes undelete namespace shop {options}")


@pytest.fixture(autouse=True)
def _without_pauses(monkeypatch):
    monkeypatch.setattr(present, "PAUSE_SECONDS", 0)


@pytest.fixture
def store():
    with embed.Server() as server, client(server) as connected:
        store = Store(server, connected)
        store.write(CLUSTER | SHOP | DERIVED)
        yield store


@pytest.mark.ci
def test_a_namespace_returns_in_a_safe_order_with_its_addresses(store, monkeypatch):
    monkeypatch.setattr(present, "_BATCH_PUTS", 1)
    store.delete_shop()
    store.write({"configmaps/shop-2/shop": None})
    assert (store.undelete("--dry-run").status, store.undelete("").status) == (0, 1)
    assert store.shop() == {}
    assert store.undelete().status == 0
    assert store.shop() == SHOP
    order = [key.partition("/")[0] for key in store.shop()]
    assert order[-4:] == ["namespaces", "deployments", "services", "replicasets"]
    assert store.client.get("/registry/configmaps/shop-2/shop") is None
    bitmaps = (decode(kv.value)["data"] for kv in store.client.range("/registry/ranges/"))
    assert [int.from_bytes(b64decode(each)) for each in bitmaps] == [1 << 4 | 1, 1 << 9]
    assert "Nothing to restore" in store.undelete().err


@pytest.mark.parametrize(
    ("key", "value", "lost", "reason"),
    [
        ("persistentvolumes/disk", None, "persistentvolumeclaim", "has been deleted"),
        ("persistentvolumes/disk", volume("Delete"), "persistentvolumeclaim", "being reclaimed"),
        ("persistentvolumes/disk", volume(claim="x"), "persistentvolumeclaim", "another PVC"),
        ("services/specs/a/b", in_json("Service", "b", spec=SERVICE), "service", "belongs to a/b"),
        ("clusterroles/shop", None, "configmap", "garbage collected"),
        (DEFINITION, None, "widget", "undelete crd widgets.example.com"),
        (DEFINITION, in_json("C", "c", status={"storedVersions": ["v2"]}), "widget", "version v1"),
    ],
    ids=range(7),
)
def test_what_is_unsafe_is_listed_and_the_rest_returns(store, key, value, lost, reason):
    store.delete_shop()
    store.write({key: value})
    result = store.undelete()
    assert result.status == 4
    assert re.search(f"cannot restore +{lost}/.*{reason}", result.out)
    assert store.shop() == {key: value for key, value in SHOP.items() if lost not in key}


def test_nothing_runs_a_second_time(store):
    complete = {"conditions": [{"type": "Complete", "status": "True"}]}
    done = {"jobs/shop/done": in_json("Job", "done", status=complete)}
    store.write(done | {"jobs/shop/j": in_json("Job", "j"), "pods/shop/p": in_json("Pod", "p")})
    store.delete_shop()
    assert re.findall(r"cannot restore +(\S+)", store.undelete().out) == ["job/j", "pod/p"]
    assert store.shop() == SHOP | done


def test_nothing_is_written_into_a_terminating_namespace(store):
    terminating = {"namespaces/shop": in_json("Namespace", "shop", meta=TERMINATING)}
    store.write(terminating)
    store.write(dict.fromkeys(store.shop()) | terminating)
    assert "still being deleted" in store.undelete().err
    assert store.shop() == terminating


def test_an_object_that_appears_while_writing_is_not_overwritten(store, monkeypatch):
    theirs = {"example.com/widgets/shop/blue": in_json("Widget", "blue", meta={"uid": "new"})}

    def write_after_a_rival(*arguments):
        store.write(theirs)
        present.write(*arguments)

    store.delete_shop()
    monkeypatch.setattr(present, "_BATCH_PUTS", 1)
    monkeypatch.setattr(undelete, "write", write_after_a_rival)
    result = store.undelete()
    assert (result.status, store.shop()) == (4, SHOP | theirs)
    assert "a new one has taken its name" in result.out


def test_the_garbage_collector_gets_time_to_see_an_owner_that_has_an_owner(store, monkeypatch):
    middle, last = "statefulsets/shop/db", "configmaps/shop/db"
    store.write({last: in_json("ConfigMap", "db", "StatefulSet/db")})
    store.write({middle: in_json("StatefulSet", "db", "Widget/blue")})
    store.delete_shop()
    pauses = []
    monkeypatch.setattr(present, "wait_for_controllers", lambda: pauses.append(store.shop()))
    assert store.undelete().status == 0
    assert [(middle in stored, last in stored) for stored in pauses] == [(True, False)]


def test_an_object_that_is_deleted_again_is_reported(store, monkeypatch):
    store.delete_shop()
    deletion = {"configmaps/shop/owned": None}
    monkeypatch.setattr(undelete, "wait_for_controllers", lambda: store.write(deletion))
    result = store.undelete()
    assert result.status == 4
    assert "has deleted configmap/owned again" in result.err


@pytest.mark.parametrize("words", ["deploy/web", "Deployments web"])
def test_one_object_returns_with_its_dependents(store, words):
    others = dict.fromkeys([*DERIVED, "configmaps/shop/owned"])
    store.write({"deployments/shop/web": None, "replicasets/shop/web-1": None} | others)
    result = store.vardctl(f"kubernetes undelete {words} -n shop -y")
    assert result.status == 0
    assert "Run this again in a minute" in result.err
    assert store.shop().keys() == SHOP.keys() - others.keys()


def test_deletions_just_before_that_of_the_namespace_are_pointed_out(store):
    store.write({"services/specs/shop/web": None})
    store.delete_shop()
    (option,) = re.findall(r"service/web: .* (--at \d+)", store.undelete("--dry-run").err)
    assert store.undelete(f"--yes {option}").status == 0
    assert store.shop() == SHOP


def test_compacted_secrets_come_from_the_backup_of_the_same_cluster(tmp_path):
    server = embed.Server(backup_dir=str(tmp_path), backup_continuous=True)
    encrypted = {"secrets/shop/sealed": b"k8s:enc:aescbc:v1:key1:data"}
    with server, client(server) as connected:
        store = Store(server, connected)

        def has_backup():
            assert metric(store.url, "age_seconds") < float("inf")

        def restores_everything():
            assert store.undelete(f"--yes --backup {tmp_path}").status == 0

        wait_until(has_backup, stops_raising=CHECK_ERRORS)
        store.write(CLUSTER | SHOP | encrypted)
        connected.compact(store.delete_shop())
        result = store.undelete()
        assert (result.status, SHOP.keys() - store.shop().keys()) == (4, {"secrets/shop/database"})
        assert "/registry/secrets/*" in result.out
        # The backup is a few seconds behind.
        wait_until(restores_everything, stops_raising=CHECK_ERRORS)
        assert store.shop() == SHOP | encrypted
        for at, advice in (("1000000", "give --at "), ("2200-01-01T00:00", "--at is in the")):
            assert advice in store.undelete(f"--backup {tmp_path} --at {at}").err
        with embed.Server() as other, client(other) as other_client:
            diverged = Store(other, other_client)
            diverged.write(CLUSTER | SHOP | encrypted | {"configmaps/shop/owned": b"other"})
            diverged.delete_shop()
            assert "is of a copy" in diverged.undelete(f"--yes --backup {tmp_path}").err
            assert diverged.shop() == {}
        store.write({"namespaces/kube-system": in_json("Namespace", "other")})
        assert "another Kubernetes cluster" in store.undelete(f"--backup {tmp_path}").err


def test_a_moment_before_the_history_is_an_error():
    with embed.Server(history_bytes=1) as server, client(server) as connected:
        store = Store(server, connected)
        then = store.write(CLUSTER | SHOP)
        connected.compact(store.delete_shop())

        def is_too_old():
            assert "the history reaches back" in store.undelete(f"--dry-run --at {then}").err

        wait_until(is_too_old, stops_raising=CHECK_ERRORS)
        assert "Earlier changes are missing" in store.vardctl("kubernetes changes").err
        assert "The key history reaches back to" in store.on_terminal("du").out


def test_an_export_lacks_what_the_cluster_assigns(store):
    line = f"kubernetes export -n shop --at {store.write({})}"
    store.delete_shop()
    result = store.vardctl(line)
    manifests = {each["kind"]: each for each in yaml.safe_load_all(result.out)}
    kinds = ["Namespace", "ConfigMap", "PersistentVolumeClaim", "Deployment", "Widget", "Service"]
    assert (result.status, list(manifests)) == (0, kinds)
    assert not re.search("uid|status|clusterIP|nodePort|owner", result.out)
    assert "secret/database: left out" in result.err
    assert "c2VjcmV0" in store.vardctl(f"{line} --show-secrets secret database").out


def test_an_export_of_a_namespace_is_whole_or_fails(store):
    then = store.write({})
    by_option = store.vardctl(f"kubernetes export -n shop --at {then}")
    assert store.vardctl(f"kubernetes export namespace shop --at {then}").out == by_option.out
    partial = store.vardctl(f"kubernetes export -n shop --at {store.delete_shop() - 5}")
    assert (partial.status, partial.out) == (4, "")
    assert "already being deleted" in partial.err


def test_a_time_in_the_future_is_not_taken_for_the_present(store):
    result = store.undelete("--yes --at 2200-01-01T00:00")
    assert result.status == 4
    assert "in the future" in result.err
    for since in ("2200-01-01T00:00", "1000000"):
        assert "in the future" in store.vardctl(f"kubernetes changes --since {since}").err


@pytest.mark.parametrize(("page_keys", "page_bytes"), [(1, 1), (3, 10_000), (1000, 1 << 20)])
def test_every_change_is_listed_once_whatever_the_pages(store, monkeypatch, page_keys, page_bytes):
    monkeypatch.setattr(history_scan, "PAGE_KEYS", page_keys)
    monkeypatch.setattr(history_scan, "PAGE_BYTES", page_bytes)
    rng = random.Random(page_keys)
    existing = set()
    expected = []
    for _ in range(40):
        name = rng.choice("abcd")
        action = rng.choice(("updated", "deleted")) if name in existing else "created"
        (existing.remove if action == "deleted" else existing.add)(name)
        value = None if action == "deleted" else in_json("Role", name)
        revision = store.write({f"roles/shop-2/{name}": value, f"roles/shop/{name}": value}) - 1
        expected.append((revision, action, name))
    store.client.compact(revision)
    lines = store.vardctl(f"-o json kubernetes changes -n shop --since {expected[9][0]}").out
    listed = map(json.loads, lines.splitlines())
    assert [(each["revision"], each["action"], each["name"]) for each in listed] == expected[10:]


def test_a_changed_image_is_two_lines_with_its_manager(store):
    key = "/registry/pods/shop/web-0"
    then = store.client.put(key, pod("nginx:1.29", "helm"))
    store.client.put(key, pod("nginx:1.29.1", "helm", "kubectl-edit"))
    diff = f"diff --v3 --decode {key}@{then}"
    for line in (
        diff,
        f"history --v3 --decode -n 1 {key}",
        f"kubernetes changes --diff --since {then}",
    ):
        out = store.vardctl(line).out
        assert re.findall(r"(?m)^[-+] .*", out) == [
            "-  - image: nginx:1.29",
            "+  - image: nginx:1.29.1",
        ]
        assert "kubectl-edit" in out
    shown = store.vardctl(diff).out.replace(f"@{then}", "@10m").expandtabs(4)
    assert shown in (ROOT / "README.md").read_text()
    assert "image: nginx:1.29.1\n" in store.vardctl(f"get --decode {key}").out
    assert store.vardctl(f"get --v3 {key}").out.startswith("k8s")


def test_a_listed_secret_is_not_said_to_be_left_out(store):
    store.client.compact(store.write({}))
    store.client.put("/registry/secrets/shop/new", secret("hunter1"))
    result = store.vardctl("kubernetes changes")
    assert "secret/new" in result.out
    assert "/registry/secrets/: changes may be missing" in result.err


def test_no_command_shows_a_secret_unless_asked(store):
    key = "/registry/secrets/shop/database"
    then = store.client.put(key, secret("hunter1"))
    store.client.put(key, secret("hunter2"))
    for line in (
        f"get --decode {key}",
        f"diff --v3 {key}@{then}",
        f"diff --v3 --decode {key}@{then}",
        f"undo --v3 --dry-run {key}@{then}",
        f"history --v3 --decode {key}",
        "kubernetes changes --diff",
    ):
        assert not re.search("hunter|aHVudGVy", store.vardctl(line).out)
        assert re.search("hunter2|aHVudGVyMg==", store.vardctl(f"{line} --show-secrets").out)


def test_a_key_whose_history_was_excluded_earlier_is_not_taken_for_a_new_one(tmp_path):
    key = "/registry/leases/a"
    with embed.Server(data_dir=tmp_path) as server, client(server) as connected:
        then = connected.put(key, "1")
        connected.compact(connected.put(key, "2"), physical=True)
    with (
        embed.Server(data_dir=tmp_path, history_exclude="/x") as server,
        client(server) as connected,
    ):
        result = Store(server, connected).vardctl(f"undo --v3 --yes /registry/@{then}")
        assert (result.status, connected.get(key).value) == (4, b"2")


@pytest.mark.parametrize("command", ["diff", "undo --dry-run"])
def test_a_script_gets_a_diff_of_the_stored_bytes(store, command):
    then = store.write({"pods/shop/web-0": pod("nginx:1")})
    store.write({"pods/shop/web-0": pod("nginx:2")})
    line = f"{command} --v3 /registry/@{then}"
    assert message((2, "nginx:2")).decode() in store.vardctl(line).out
    assert "image: nginx:2" in store.on_terminal(line).out


def test_an_encrypted_secret_that_was_generated_again_is_not_back(store):
    store.write({"secrets/shop/database": b"k8s:enc:aescbc:v1:key1:old"})
    store.delete_shop()
    theirs = {
        "namespaces/shop": in_json("Namespace", "shop", meta={"uid": "new"}),
        "secrets/shop/database": b"k8s:enc:aescbc:v1:key1:new",
    }
    store.write(theirs)
    assert (store.undelete().status, store.shop()) == (4, theirs)


def test_a_stateful_set_waits_for_a_claim_that_can_still_be_saved(store):
    def disk(policy):
        claim = {"namespace": "shop", "name": "data-db-0"}
        spec = {"persistentVolumeReclaimPolicy": policy, "claimRef": claim}
        return {"persistentvolumes/db": in_json("PersistentVolume", "db", spec=spec)}

    spec = {"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    database = {
        "statefulsets/shop/db": in_json("StatefulSet", "db", spec=spec),
        "persistentvolumeclaims/shop/data-db-0": in_json(
            "PersistentVolumeClaim", "data-db-0", spec={"volumeName": "db"}
        ),
    }
    store.write(database | disk("Delete"))
    store.delete_shop()
    assert (store.undelete().status, store.shop()) == (4, SHOP)
    store.write(disk("Retain"))
    assert "first undelete pvc" in store.vardctl("kubernetes undelete sts db -n shop -y").err
    assert (store.undelete().status, store.shop()) == (0, SHOP | database)


@pytest.mark.parametrize(
    "disk",
    [
        volume("Delete"),
        protobuf("PersistentVolume", (2, message((3, "b"), (3, "a"), (5, "Delete"), (99, "new")))),
    ],
    ids=["json", "protobuf"],
)
def test_the_volumes_of_a_terminating_namespace_are_saved_first(store, disk):
    def stored():
        return decode(store.client.get("/registry/persistentvolumes/disk").value)

    store.write({"persistentvolumes/disk": disk})
    assert "kubectl patch" not in store.undelete().err
    store.write({"namespaces/shop": in_json("Namespace", "shop", meta=TERMINATING)})
    expected = decode(disk)
    for options in ("--dry-run", "", "--yes"):
        assert stored() == expected
        assert "kubectl patch pv disk -p" in store.undelete(options).err
    expected["spec"]["persistentVolumeReclaimPolicy"] = "Retain"
    assert stored() == expected
    store.write(dict.fromkeys(store.shop()))
    assert (store.undelete().status, store.shop()) == (0, SHOP)


def test_a_plan_names_the_volumes_that_come_back_empty(store):
    spec = {"replicas": 2, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    store.write({"statefulsets/shop/db": in_json("StatefulSet", "db", spec=spec)})
    store.delete_shop()
    assert "come back empty: data-db-0, data-db-1" in store.undelete("--dry-run").out


def test_old_objects_are_not_mixed_into_a_new_installation(store):
    store.delete_shop()
    store.write({"namespaces/shop": in_json("Namespace", "shop", meta={"uid": "new"})})
    assert store.undelete("--dry-run").status == 0
    store.write({"deployments/shop/web": in_json("Deployment", "web", meta={"uid": "new"})})
    theirs = store.shop()
    result = store.undelete()
    assert (result.status, store.shop()) == (4, theirs)
    assert "released volume disk" in result.err
    assert "c2VjcmV0" in store.vardctl(re.search("`vardctl (.*?) > FILE", result.err)[1]).out
    store.delete_shop()
    option = re.search(r"again with (--at \d+)", result.err)[1]
    assert (store.undelete(f"--yes {option}").status, store.shop()) == (0, SHOP)


def installed_again(values):
    """Returns equal objects with new UIDs."""
    documents = {key: json.loads(value) for key, value in values.items()}
    for document in documents.values():
        document["metadata"]["uid"] += "-new"
    return {key: json.dumps(document) for key, document in documents.items()}


@pytest.mark.parametrize("lacks", ["", "configmaps/shop/owned"], ids=["equal", "one less"])
def test_an_equal_installation_does_not_hide_the_old_volume(store, lacks):
    store.delete_shop()
    store.write(installed_again(SHOP) | ({lacks: None} if lacks else {}))
    result = store.undelete("--dry-run")
    assert (result.status, "has been created again" in result.err) == (4, True)
    assert "released volume disk" in result.err


def test_a_claim_whose_name_is_taken_names_its_old_volume(store):
    claim = "persistentvolumeclaims/shop/data"
    before = store.write({})
    store.write({claim: None})
    store.write(installed_again({claim: SHOP[claim]}))
    assert "released volume disk" in store.undelete(f"--dry-run --at {before}").out
    assert "released volume disk" in store.vardctl("kubernetes undelete pvc data -n shop").err


@pytest.mark.parametrize("was_undeleted", [False, True])
def test_the_moment_before_an_uninstall_is_offered(store, was_undeleted):
    def release(status):
        labels = {"owner": "helm", "status": status}
        return {"secrets/shop/release": in_json("Secret", "release", meta={"labels": labels})}

    if was_undeleted:
        store.delete_shop()
        store.undelete()
    then = store.write(release("deployed"))
    before = store.shop()
    store.write(release("uninstalling"))
    store.write(dict.fromkeys(["deployments/shop/web", "secrets/shop/release"]))
    assert re.search("restore +deployment/web", store.undelete("--dry-run").out)
    assert f"To undo that, give --at {then}" in store.undelete("").err
    if not was_undeleted:
        assert f"add --at {then}" in store.undelete().err
    assert (store.undelete(f"--yes --at {then}").status, store.shop()) == (0, before)
    assert "Nothing to restore" in store.undelete("").err


def test_an_expired_job_and_missed_runs_are_skipped(store):
    def job(name, seconds):
        end = {"type": "Complete", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}
        fields = {"spec": {"ttlSecondsAfterFinished": seconds}, "status": {"conditions": [end]}}
        return {f"jobs/shop/{name}": in_json("Job", name, **fields)}

    began = int(time.time())
    nightly = protobuf("CronJob", metadata("nightly", (5, "uid")), version="batch/v1")
    store.write(job("expired", 0) | job("kept", 1 << 40) | {"cronjobs/shop/nightly": nightly})
    store.write({"configmaps/shop/result": in_json("ConfigMap", "result", "Job/expired")})
    store.delete_shop()
    result = store.undelete()
    restored = store.shop()
    status = decode(restored.pop("cronjobs/shop/nightly"))["status"]
    assert (result.status, restored) == (0, SHOP | job("kept", 1 << 40))
    assert parse_time(status["lastScheduleTime"]) >= began
    assert re.search(r"(?s)cronjob/nightly.*are skipped.*skip +job/expired", result.out)


def test_the_changes_of_people_stand_out_with_the_right_name(store):
    def rows(options=""):
        out = store.vardctl(f"kubernetes changes -n shop --since {then} {options}").out
        return [tuple(line.split()[-4:-2]) for line in out.splitlines()[1:]]

    then = store.write({})
    by_helm = {"managedFields": [{"manager": "helm"}]}
    for status in range(3):
        store.write({"deployments/shop/a": in_json("Deployment", "a", meta=by_helm, status=status)})
    store.write({"pods/shop/web-1-a": None, "deployments/shop/a": None})
    store.vardctl("kubernetes undelete deployment a -n shop -y")
    assert rows() == [("helm", "created"), (mock.ANY, "deleted"), ("vardctl", "created")]
    assert len(rows("--all")) == 6
    as_json = store.vardctl(f"kubernetes changes -n shop --since {then} --json").out
    assert sorted(re.findall(r'"routine": ?(\w+)', as_json)) == 3 * ["false"] + 3 * ["true"]


def test_a_second_run_keeps_its_moment_after_other_deletions(store):
    store.delete_shop()
    store.write({"persistentvolumes/disk": volume("Delete")})
    assert store.undelete().status == 4
    store.write({"persistentvolumes/disk": volume(), "roles/shop/a": in_json("Role", "a")})
    store.write({"roles/shop/a": None})
    assert (store.undelete().status, store.shop()) == (0, SHOP)


def test_the_advice_to_delete_a_new_namespace_first_keeps_its_data(store):
    def new(kind, name, **fields):
        return in_json(kind, name, meta={"uid": f"new {name}"}, **fields)

    store.delete_shop()
    store.write({"persistentvolumes/disk": None, "persistentvolumes/live": volume("Delete")})
    claim = new("PersistentVolumeClaim", "data", spec={"volumeName": "live"})
    store.write({"namespaces/shop": new("Namespace", "shop")})
    store.write({"persistentvolumeclaims/shop/data": claim})
    assert re.search("data is gone.*patch pv live .*delete namespace", store.undelete().err)


def test_the_owner_of_a_terminating_claim_waits_and_its_volume_is_saved(store):
    def claim(**fields):
        spec = {"volumeName": "db"}
        value = in_json("PersistentVolumeClaim", "data-db-0", "StatefulSet/db", spec=spec, **fields)
        return {"persistentvolumeclaims/shop/data-db-0": value}

    bound = {"namespace": "shop", "name": "data-db-0"}
    disk = {"persistentVolumeReclaimPolicy": "Delete", "claimRef": bound}
    spec = {"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    store.write({"persistentvolumes/db": in_json("PersistentVolume", "db", spec=disk)})
    store.write({"statefulsets/shop/db": in_json("StatefulSet", "db", spec=spec)} | claim())
    before = store.shop()
    line = "kubernetes undelete sts db -n shop -y"
    assert "kubectl patch" not in store.vardctl(line).err
    store.write({"statefulsets/shop/db": in_json("StatefulSet", "db", meta=TERMINATING)})
    assert "kubectl patch" in store.vardctl(f"{line} --dry-run").err
    store.write({"statefulsets/shop/db": None} | claim(meta=TERMINATING))
    assert re.search("(?s)set to Retain.*try again when it is gone", store.vardctl(line).err)
    assert "statefulsets/shop/db" not in store.shop()
    store.write(dict.fromkeys(claim()))
    assert (store.vardctl(line).status, store.shop()) == (0, before)


@pytest.mark.parametrize("words", ["pv disk", "pvc data -n shop", "crd widgets.example.com"])
def test_neither_waiting_nor_an_export_destroys_a_volume(store, words):
    then = store.write({"persistentvolumes/disk": volume("Delete")})
    claim = in_json("PersistentVolumeClaim", "data", "Widget/gone", spec={"volumeName": "disk"})
    store.write({"persistentvolumeclaims/shop/data": claim})
    assert "Retain" not in store.vardctl("kubernetes undelete pv other -y").err
    assert "1 volume set to Retain" in store.vardctl(f"kubernetes undelete {words} -y").err
    assert "Policy: Retain" in store.vardctl(f"kubernetes export pv disk --at {then}").out


def test_only_the_volumes_of_the_named_object_are_retained(store):
    spec = {"persistentVolumeReclaimPolicy": "Delete"}
    disk = in_json("PersistentVolume", "disk", meta=TERMINATING, spec=spec)
    store.write({"persistentvolumes/disk": disk})
    assert "patch pv disk" in store.vardctl("kubernetes undelete pv disk --dry-run").err
    store.write({"namespaces/shop": in_json("Namespace", "shop", meta=TERMINATING)})
    for words in ("pv other", "clusterrole shop", "deployment typo", "namespace shop-2"):
        assert "Retain" not in store.vardctl(f"kubernetes undelete {words} -y").err


def test_saved_secrets_may_precede_the_rest(store):
    store.delete_shop()
    saved = in_json("Secret", "database", meta={"uid": "b"}, data={"password": "c2VjcmV0"})
    theirs = {"namespaces/shop": in_json("Namespace", "shop", meta={"uid": "a"})}
    theirs["secrets/shop/database"] = saved
    theirs["configmaps/shop/owned"] = in_json("ConfigMap", "owned", meta={"uid": "injected"})
    store.write(theirs)
    assert (store.undelete().status, store.shop()) == (0, SHOP | theirs)


def test_a_stuck_release_does_not_move_the_offered_moment(store):
    labels = {"owner": "helm", "status": "uninstalling"}
    then = store.write({"secrets/shop/stuck": in_json("Secret", "stuck", meta={"labels": labels})})
    store.write({"deployments/shop/web": None})
    assert f"add --at {then}" in store.undelete().err


def test_the_owner_of_a_namespace_takes_its_volumes_along(store):
    store.write({"namespaces/shop": in_json("Namespace", "shop", "ClusterRole/shop")})
    store.write({"persistentvolumes/disk": volume("Delete")})
    line = "kubernetes undelete clusterrole shop -y"
    assert "Retain" not in store.vardctl(line).err
    store.write({"clusterroles/shop": in_json("ClusterRole", "shop", meta=TERMINATING)})
    assert "1 volume set to Retain" in store.vardctl(line).err


@pytest.mark.ci
def test_dependents_without_a_history_are_named(store):
    owned = {"secrets/shop/token": in_json("Secret", "token", "Deployment/web")}
    before = store.write(owned)
    store.client.compact(
        store.write(dict.fromkeys(["deployments/shop/web", *owned])), physical=True
    )
    result = store.vardctl("kubernetes undelete deployment web -n shop --yes")
    assert (result.status, "may be missing" in result.err) == (4, True)
    assert "/registry/secrets/*" in result.out
    assert "deployments/shop/web" in store.shop()
    assert store.vardctl(f"kubernetes changes -n shop --since {before}").status == 4


def test_encrypted_objects_that_may_be_dependents_are_named(store):
    store.write({"secrets/shop/token": b"k8s:enc:aescbc:v1:key:\xff"})
    store.write({"deployments/shop/web": None, "secrets/shop/token": None})
    result = store.vardctl("kubernetes undelete deployment web -n shop --yes")
    assert (result.status, "secrets/token" in result.out) == (4, True)
    assert store.vardctl("kubernetes undelete secret token -n shop --yes").status == 0
    assert store.vardctl("kubernetes undelete deployment web -n shop --yes").status == 0


def test_the_dependents_of_an_encrypted_object_are_named(store):
    store.write({"deployments/shop/web": b"k8s:enc:aescbc:v1:key:\xff"})
    store.write({"deployments/shop/web": None, "replicasets/shop/web-1": None})
    result = store.vardctl("kubernetes undelete deployment web -n shop --yes")
    assert (result.status, "replicaset/web-1" in result.out) == (4, True)


def test_an_object_outside_the_namespaces_returns_with_its_dependents(store):
    store.write({"clusterroles/shop": None, "configmaps/shop/owned": None})
    assert store.vardctl("kubernetes undelete clusterrole shop --yes").status == 0
    assert "configmaps/shop/owned" in store.shop()


def test_the_resources_of_a_definition_are_named_until_they_are_back(store):
    store.write(
        {DEFINITION: in_json("CustomResourceDefinition", "widgets.example.com", meta=TERMINATING)}
    )
    store.write({"example.com/widgets/shop/blue": None, DEFINITION: None})
    line = "kubernetes undelete crd widgets.example.com --yes"
    result = store.vardctl(line)
    assert (result.status, "widget/blue" in result.out) == (4, True)
    assert store.vardctl("kubernetes undelete widget blue --namespace shop --yes").status == 0
    assert store.vardctl(line).status == 0


@pytest.mark.parametrize("slip", ["-n shpo", "--etcd-prefix /regsitry"])
def test_changes_does_not_call_a_wrong_name_unchanged(store, slip):
    assert store.vardctl("kubernetes changes -n shop --since 0s").status == 0
    assert store.vardctl(f"kubernetes changes {slip}").status == 4


@pytest.mark.parametrize(
    "line", ["changes -n shop --since", "export -n shop --at", "undelete ns shop --yes --at"]
)
def test_a_time_that_can_stand_for_several_states_is_not_guessed(store, line):
    good = store.write({})
    moment = format_time(time.time_ns())
    with mock.patch.object(clocks, "time_ns", return_value=time.time_ns() - 24 * 3600 * 10**9):
        store.delete_shop()
    result = store.vardctl(f"kubernetes {line} {moment}")
    assert (result.status, "give one of the revisions" in result.err) == (4, True)
    assert store.shop() == {}
    assert store.vardctl(f"kubernetes {line} {good}").status == 0
