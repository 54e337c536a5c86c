"""Replaces etcd under a running apiserver and goes back, as docs/standby.md says for kubeadm."""

import contextlib
import itertools
import json
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml

from tests.kubernetes.apiserver import ApiServer
from tests.kubernetes.kubeadm import OLD_ETCD_TAG, Cluster, find_program, running
from tests.kubernetes.pods import MANIFESTS, Pod, start_all
from tests.kubernetes.process import Failure, run, step, wait
from tests.kubernetes.programs import Programs
from tests.kubernetes.workload import LABEL, PATHS, Ledger, config_map
from tests.packaging.deployment import as_machine, command_blocks

WRITES_TO_AWAIT = 60


def run_takeover(programs: Programs, directory: Path) -> None:
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        cluster = stack.enter_context(contextlib.closing(Cluster(programs, directory)))
        with step("start three members of etcd from kubeadm's manifest, and the apiserver"):
            for _ in cluster.nodes:
                cluster.add_member(OLD_ETCD_TAG, find_program("etcd"))
            apiserver = cluster.create_apiserver()
            serving = stack.enter_context(contextlib.ExitStack())
            serving.enter_context(running(apiserver))
        ledger = Ledger(apiserver)
        events: list[dict] = []
        _, listed = apiserver.request("GET", PATHS["ConfigMap"])
        version = json.loads(listed)["metadata"]["resourceVersion"]
        query = f"watch=true&labelSelector={LABEL}&resourceVersion={version}"
        watcher = pool.submit(apiserver.watch, f"{PATHS['ConfigMap']}?{query}", events.append)
        stop = threading.Event()
        stack.callback(stop.set)
        writer = pool.submit(ledger.churn, stop, "takeover")

        def check() -> None:
            apiserver.check()
            if writer.done():
                writer.result()
            if watcher.done():
                raise Failure(f"the watch has ended: {watcher.exception() or events[-1:]}")

        def await_writes() -> None:
            target = len(ledger.acknowledged) + WRITES_TO_AWAIT
            wait(lambda: len(ledger.acknowledged) >= target, "writes", check)

        with step("start three standbys from standby-pod.yaml"):
            standbys = _create_standbys(cluster)
            for pod in standbys:
                stack.callback(pod.kill)
            start_all(standbys)
            wait(lambda: _is_well(cluster, standbys), "a verified standby", check)
        caches = _cache_initializations(apiserver)
        first = len(ledger.acknowledged)
        with step("take over under writes"):
            await_writes()
            kill = "kill -9 " + " ".join(str(pod.pid) for pod in cluster.pods)
            _vardctl(cluster, standbys, "takeover", "--yes", "--stop-source", kill)
            await_writes()
            stop.set()
            writer.result()
        with step("verify objects, events and caches"):
            objects = ledger.verify()
            wait(lambda: len(events) >= len(ledger.acknowledged), "an event for each write", check)
            if len(events) != len(ledger.acknowledged):
                raise Failure(f"{len(ledger.acknowledged)} writes made {len(events)} events")
            if rebuilt := caches - _cache_initializations(apiserver):
                raise Failure(f"caches were rebuilt: {sorted(rebuilt)}")
        times = ledger.acknowledged[first:]
        with step("go back to etcd, write and verify"):
            serving.close()
            _go_back(cluster, standbys, directory / "back.db")
            with running(apiserver):
                ledger.create(config_map("back"))
                ledger.verify()
    gap = max(later - earlier for earlier, later in itertools.pairwise(times))
    print(
        f"Passed: {objects} objects and {len(events)} events intact, none of {len(caches)} caches"
        f" rebuilt, writes at most {gap:.1f} s apart."
    )


def _create_standbys(cluster: Cluster) -> list[Pod]:
    text = (MANIFESTS / "standby-pod.yaml").read_text()
    pods = []
    for number, node in enumerate(cluster.nodes, 1):
        own = re.sub(r"(urls=https://)10\.0\.0\.1\b", rf"\g<1>{node.address}", text)
        manifest = yaml.safe_load(as_machine(own, number))
        pods.append(Pod(manifest, node.address, cluster.network, node.root))
    return pods


def _go_back(cluster: Cluster, standbys: list[Pod], snapshot: Path) -> None:
    etcdctl = find_program("etcdctl")
    run([etcdctl, *_client_flags(cluster, standbys[:1]), "snapshot", "save", snapshot], {})
    for pod in standbys:
        pod.terminate()
    _, restore = command_blocks("standby.md", "The way back")
    restore = restore.replace("back.db", str(snapshot)).replace("\\\n", "")
    for number, pod in enumerate(cluster.pods, 1):
        data = Path(pod.flag("data-dir"))
        data.rename(f"{data}.before")
        _, *arguments = pod.relocate(as_machine(restore, number)).split()
        run([etcdctl, *arguments, "--data-dir", data], {})
    for pod in cluster.pods:
        pod.kill()  # This collects the process that the takeover has stopped.
        pod.start()


def _client_flags(cluster: Cluster, pods: list[Pod]) -> list[object]:
    store = cluster.nodes[0].store_access(pods)
    tls = ("--cacert", store.ca_file, "--cert", store.cert_file, "--key", store.key_file)
    return ["--endpoints", ",".join(store.urls), *tls]


def _vardctl(cluster: Cluster, standbys: list[Pod], *arguments: str) -> None:
    program = (sys.executable, "-m", "vard_http.ctl")
    run([*program, *_client_flags(cluster, standbys), "standby", *arguments], {})


def _is_well(cluster: Cluster, standbys: list[Pod]) -> bool:
    with contextlib.suppress(Failure):
        _vardctl(cluster, standbys, "status")
        return True
    return False


def _cache_initializations(apiserver: ApiServer) -> set[bytes]:
    _, text = apiserver.request("GET", "/metrics")
    if not (lines := re.findall(rb"(?m)^apiserver_watch_cache_initializations_total.*", text)):
        raise Failure("the apiserver reports no initialization of a cache")
    return set(lines)
