"""Replaces etcd under a running apiserver and goes back, as the manual says for kubeadm."""

import contextlib
import itertools
import json
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml

from tests.e2e.kubernetes.apiserver import ApiServer
from tests.e2e.kubernetes.kubeadm import OLD_ETCD_TAG, Cluster, find_program, running
from tests.e2e.kubernetes.pods import MANIFESTS, Pod, start_all
from tests.e2e.kubernetes.process import Failure, run, step, wait
from tests.e2e.kubernetes.programs import Programs
from tests.e2e.kubernetes.workload import LABEL, PATHS, Ledger
from tests.harness.servers.deployment import as_machine, command_blocks

WRITES_TO_AWAIT = 60


def run_takeover(programs: Programs, directory: Path) -> None:
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        cluster = stack.enter_context(contextlib.closing(Cluster(programs, directory)))
        with step("start three members of etcd from kubeadm's manifest, and the apiserver"):
            for _ in cluster.nodes:
                cluster.add_member(OLD_ETCD_TAG, find_program("etcd"))
            apiserver = cluster.create_apiserver()
            stack.enter_context(running(apiserver))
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
        second = len(ledger.acknowledged)
        with step("hand back to etcd under writes"):
            _hand_back(cluster, standbys, directory, pool)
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
    there = _longest_gap(ledger.acknowledged[first:second])
    back = _longest_gap(ledger.acknowledged[second - 1 :])
    print(
        f"Passed: {objects} objects and {len(events)} events intact, none of {len(caches)} caches"
        f" rebuilt. Writes paused for {there:.1f} s, and for {back:.1f} s on the way back."
    )


def _longest_gap(times: list[float]) -> float:
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def _create_standbys(cluster: Cluster) -> list[Pod]:
    text = (MANIFESTS / "standby-pod.yaml").read_text()
    pods = []
    for number, node in enumerate(cluster.nodes, 1):
        own = re.sub(r"(urls=https://)10\.0\.0\.1\b", rf"\g<1>{node.address}", text)
        manifest = yaml.safe_load(as_machine(own, number))
        pods.append(Pod(manifest, node.address, cluster.network, node.root))
    return pods


def _hand_back(
    cluster: Cluster, standbys: list[Pod], directory: Path, pool: ThreadPoolExecutor
) -> None:
    """This thread is the kubelet, which replaces the pods after --switch has moved their files."""
    snapshot = directory / "back.db"
    moved = directory / "manifests-moved"
    _, restore, _ = command_blocks("guides/hand-back.md", "The move")
    restore = restore.replace("etcdctl", find_program("etcdctl")).replace("back.db", str(snapshot))
    script = ["set -e"]
    for number, pod in enumerate(cluster.pods, 1):
        data = pod.flag("data-dir")
        own = pod.relocate(as_machine(restore, number)).replace("/var/lib/etcd/back", data)
        script += [f"mv {data} {data}.before", own]
    arguments = (
        "hand-back",
        str(snapshot),
        "--yes",
        "--switch",
        "\n".join([*script, f"touch {moved}"]),
    )
    vardctl = pool.submit(_vardctl, cluster, standbys, *arguments)
    wait(moved.exists, "--switch", lambda: vardctl.result() if vardctl.done() else None)
    list(pool.map(Pod.terminate, standbys))
    for pod in cluster.pods:
        pod.kill()  # This collects the process that the takeover has stopped.
        pod.start()
    vardctl.result()


def _client_flags(cluster: Cluster, pods: list[Pod]) -> list[object]:
    store = cluster.nodes[0].store_access(pods)
    tls = ("--cacert", store.ca_file, "--cert", store.cert_file, "--key", store.key_file)
    return ["--endpoints", ",".join(store.urls), *tls]


def _vardctl(cluster: Cluster, standbys: list[Pod], *arguments: str) -> None:
    program = (sys.executable, "-m", "vard_http._vardctl")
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
