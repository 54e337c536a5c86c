"""Deletes a namespace by mistake, loses all disks, and restores the cluster from a bucket."""

import contextlib
import json
import shutil
from http import HTTPStatus
from pathlib import Path

from loadtest.s3 import BUCKET, running_s3
from tests.e2e.kubernetes import workload
from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.process import Failure, step
from tests.e2e.kubernetes.programs import Programs
from tests.e2e.kubernetes.workload import Ledger, Object
from tests.harness.servers import transfers
from tests.harness.servers.backups import inspect, metric, new_key

PLACE = f"s3://{BUCKET}/kubernetes"
NAMESPACE = "/api/v1/namespaces/shop"
CONFIG_MAPS = 100
SECRETS = 10


def run(programs: Programs, directory: Path) -> None:
    key = directory / "backup.key"
    flags = [f"--backup-dir={PLACE}", "--backup-continuous", f"--backup-recipient={new_key(key)}"]
    plane = ControlPlane("vard", programs, directory, member_flags=flags)
    with running_s3(), contextlib.closing(plane):
        with step("start, with a continuous backup"):
            plane.start()
            plane.wait(lambda: _backup_age(plane) < float("inf"), "the first backup")
        with step("fill a namespace, and kill the leader"):
            _fill(plane)
            before = _objects(plane)
        with step("delete the namespace"):
            deletion = int(_request(plane, "DELETE", NAMESPACE)["metadata"]["resourceVersion"])
            plane.wait(
                lambda: plane.apiserver.request("GET", NAMESPACE)[0] == HTTPStatus.NOT_FOUND,
                "the end of the namespace",
            )
        with step("lose all disks"):
            plane.kill()
            for member in plane.members:
                shutil.rmtree(member.directory / "data")
            if inspect(PLACE, "--identity", key)["backups"][0]["revision"] < deletion:
                raise Failure("the backup lacks the deletion")
        with step(f"restore revision {deletion - 1}"):
            _restore(plane, key, deletion - 1)
            plane.start()
            if _objects(plane) != before:
                raise Failure("the namespace differs from what it was before its deletion")
        with step("wait for the controllers and the next backup"):
            ledger = Ledger(plane.apiserver)
            ledger.create(workload.deployment("after"))
            plane.wait(lambda: list(ledger.list_objects("Pod", "app=after")), "new pods")
            plane.wait(lambda: _backup_age(plane) < float("inf"), "the new timeline")
    print(f"Passed: {len(before)} objects are back, with their UIDs and resource versions.")


def _backup_age(plane: ControlPlane) -> float:
    return metric(plane.leader().endpoint.client_url, "age_seconds")


def _request(plane: ControlPlane, method: str, path: str, body: Object | None = None) -> Object:
    status, text = plane.apiserver.request(method, path, body)
    if status not in (HTTPStatus.OK, HTTPStatus.CREATED):
        raise Failure(f"{method} {path}: status {status}, {text[:300]!r}")
    return json.loads(text)


def _fill(plane: ControlPlane) -> None:
    _request(plane, "POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
    for number in range(SECRETS):
        _request(plane, "POST", f"{NAMESPACE}/secrets", workload.secret(number))
    leader = plane.leader()
    plane.kill_member(leader)
    plane.start_members(leader)
    plane.wait_ready()
    for number in range(CONFIG_MAPS):
        _request(plane, "POST", f"{NAMESPACE}/configmaps", workload.config_map(f"map-{number}"))


def _objects(plane: ControlPlane) -> list[Object]:
    objects = [_request(plane, "GET", NAMESPACE)]
    for resource in ("configmaps", "secrets"):
        path = f"{NAMESPACE}/{resource}?labelSelector={workload.LABEL}"
        objects += _request(plane, "GET", path)["items"]
    return objects


def _restore(plane: ControlPlane, key: Path, revision: int) -> None:
    for member in plane.members:
        transfers.run(
            "restore",
            PLACE,
            f"--identity={key}",
            f"--to-revision={revision}",
            f"--data-dir={member.directory / 'data'}",
            f"--name={member.endpoint.name}",
            f"--initial-cluster={plane.initial_cluster}",
            "--bump-revision=1000000000",
            "--mark-compacted",
        )
