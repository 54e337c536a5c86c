"""Stands in for the scheduler, the kubelet and the cluster's DNS, in one namespace.

Each pod is a local process on a loopback address of its own, so its names, ports and certificates
are the real ones. That needs the namespaces of `loopback.isolate`.
"""

import base64
import contextlib
import http.client
import ipaddress
import json
import os
import re
import signal
import threading
import time
from datetime import UTC, datetime

from tests.kubernetes.pods import ETCD_COMMAND, expand, image_variables
from tests.kubernetes.process import Failure, Process, run

SYNC_SECONDS = 0.5
RESTART_SECONDS = 3
"""As with a kubelet, the first restart is immediate. Later ones wait this long."""


class NotFound(Exception):
    """An object that a pod needs does not exist yet."""


class Container(Process):
    def __init__(self, name, address, logs):
        super().__init__(name, (), logs)
        self.address = address
        self.starts = 0
        self.next_start = 0
        self.is_stopping = False

    def responds(self, port, path):
        connection = http.client.HTTPConnection(self.address, port, timeout=2)
        with (
            contextlib.closing(connection),
            contextlib.suppress(OSError, http.client.HTTPException),
        ):
            connection.request("GET", path)
            return connection.getresponse().status == 200
        return False


class Kubelet:
    def __init__(self, apiserver, namespace, directory):
        self._apiserver = apiserver
        self._namespace = namespace
        self._directory = directory
        self._addresses = ipaddress.ip_network("127.1.0.0/16").hosts()
        self._containers = {}
        """By the UID of the pod."""
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._hosts = directory / "hosts"

    def __enter__(self):
        self._hosts.touch()
        self._publish_names([])
        (self._directory / "nsswitch.conf").write_text("hosts: files\n")
        for name in ("hosts", "nsswitch.conf"):
            run(["mount", "--bind", self._directory / name, f"/etc/{name}"], os.environ)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._closing.set()
        self._thread.join()
        run(["umount", "--lazy", "/etc/hosts", "/etc/nsswitch.conf"], os.environ)

    def check(self):
        if not self._thread.is_alive():
            raise Failure("the stand-in for the kubelet has stopped")

    def request(self, method, path, body=None, group="/api/v1"):
        """Raises NotFound or Failure. A conflict is none: the next sync tries again."""
        url = f"{group}/namespaces/{self._namespace}/{path}"
        status, text = self._apiserver.request(method, url, body)
        if status == 404:
            raise NotFound(path)
        if status not in (200, 201, 202, 409):
            raise Failure(f"{method} {url}: status {status}, {text[:500]!r}")
        return json.loads(text)

    def secret(self, name):
        data = self.request("GET", f"secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def container(self, pod_name):
        return self._containers[self.request("GET", f"pods/{pod_name}")["metadata"]["uid"]]

    def _run(self):
        try:
            while not self._closing.wait(SYNC_SECONDS):
                pods = self.request("GET", "pods")["items"]
                for pod in pods:
                    with contextlib.suppress(NotFound):
                        self._sync(pod)
                self._publish_names(pods)
                for uid in self._containers.keys() - {pod["metadata"]["uid"] for pod in pods}:
                    self._containers.pop(uid).kill()
        finally:
            for container in self._containers.values():
                container.kill()

    def _publish_names(self, pods):
        lines = ["127.0.0.1 localhost"]
        for pod in pods:
            spec = pod["spec"]
            if "subdomain" in spec and (container := self._containers.get(pod["metadata"]["uid"])):
                host = f"{spec['hostname']}.{spec['subdomain']}.{self._namespace}.svc.cluster.local"
                lines.append(f"{container.address} {host}")
        # A bind mount keeps the inode, and a truncation would hide all names for a moment.
        with self._hosts.open("r+") as hosts:
            hosts.write("\n".join(lines).ljust(4096, "\n"))

    def _sync(self, pod):
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        if uid not in self._containers:
            for volume in pod["spec"].get("volumes", ()):
                self._prepare(volume, uid)
            binding = {"metadata": {"name": name}, "target": {"name": "node"}}
            self.request("POST", f"pods/{name}/binding", binding)
            self._containers[uid] = Container(name, str(next(self._addresses)), self._directory)
            return
        container = self._containers[uid]
        is_running = container.starts and container.status is None
        if "deletionTimestamp" in pod["metadata"] and not is_running:
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
            self.request("DELETE", f"pods/{name}", options)
        elif "deletionTimestamp" in pod["metadata"]:
            if not container.is_stopping:
                os.kill(container.pid, signal.SIGTERM)
            container.is_stopping = True
        elif is_running:
            self._report(pod, "Running", is_ready=self._is_ready(pod, container))
        elif container.starts and pod["spec"]["restartPolicy"] == "Never":
            self._report(pod, "Failed" if container.status else "Succeeded")
        else:
            self._report(pod, "Running")
            if time.monotonic() >= container.next_start:
                # The list may be older than the exit, and than an annotation just before that.
                current = self.request("GET", f"pods/{name}")
                if current.get("metadata", {}).get("uid") == uid:
                    self._start(current, container)

    def _is_ready(self, pod, container):
        (spec,) = pod["spec"]["containers"]
        if "readinessProbe" not in spec:
            return True
        probe = spec["readinessProbe"]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in spec["ports"]}
        return container.responds(ports[probe["port"]], probe["path"])

    def _report(self, pod, phase, is_ready=False):
        status = pod["status"]
        conditions = {each["type"]: each["status"] for each in status.get("conditions", ())}
        if (status["phase"], conditions.get("Ready")) != (phase, str(is_ready)):
            now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
            status.update(phase=phase, conditions=[ready])
            self.request("PUT", f"pods/{pod['metadata']['name']}/status", pod)

    def _start(self, pod, container):
        (spec,) = pod["spec"]["containers"]
        volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", ())}
        variables = {entry["name"]: self._value(entry, pod) for entry in spec.get("env", ())}
        program, *arguments = (
            expand(part, variables).replace("//0.0.0.0:", f"//{container.address}:")
            for part in spec["command"]
        )
        for mount in spec.get("volumeMounts", ()):
            path = self._prepare(volumes[mount["name"]], pod["metadata"]["uid"])
            arguments = [part.replace(f"={mount['mountPath']}", f"={path}") for part in arguments]
        container.command = [*(ETCD_COMMAND if program == "etcd" else [program]), *arguments]
        container.environment = image_variables() | variables
        container.start()
        container.next_start = time.monotonic() + RESTART_SECONDS * bool(container.starts)
        container.starts += 1

    def _value(self, entry, pod):
        match entry.get("valueFrom"):
            case {"configMapKeyRef": {"name": name, "key": key}}:
                return self.request("GET", f"configmaps/{name}")["data"][key]
            case {"secretKeyRef": {"name": name, "key": key}}:
                return self.secret(name)[key]
            case {"fieldRef": {"fieldPath": path}}:
                if annotation := re.fullmatch(r"metadata.annotations\['(.+)'\]", path):
                    return pod["metadata"].get("annotations", {}).get(annotation[1], "")
                return pod["metadata"][path.removeprefix("metadata.")]
        return entry["value"]

    def _prepare(self, volume, pod_uid):
        """Returns the volume's directory. A claim that was deleted and made again is empty."""
        path = self._directory / "volumes" / pod_uid / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            metadata = self.request("GET", f"persistentvolumeclaims/{claim['claimName']}")[
                "metadata"
            ]
            if "deletionTimestamp" in metadata:
                raise NotFound(claim["claimName"])
            path = self._directory / "volumes" / metadata["uid"]
        path.mkdir(parents=True, exist_ok=True)
        if secret := volume.get("secret"):
            with contextlib.suppress(NotFound if secret.get("optional") else ()):
                for key, text in self.secret(secret["secretName"]).items():
                    (path / key).write_text(text)
        return path
