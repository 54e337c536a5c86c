"""Loses a Helm release whose pod has written to its volume, in each of the usual ways."""

import re
import time
from pathlib import Path

from tests.e2e.kubernetes.chart import helm
from tests.e2e.kubernetes.node.cluster import manifest
from tests.e2e.kubernetes.node.images import PAUSE
from tests.e2e.kubernetes.process import require, step
from tests.e2e.kubernetes.releases import commands_in

CHART = Path(__file__).with_name("blog")
JOB_TTL_SECONDS = 20


class UndeleteRelease:
    def __init__(self, scenario, node):
        self._scenario = scenario
        self._node = node

    def run(self):
        provisioner = {"apiVersion": "storage.k8s.io/v1", "provisioner": "kubernetes.io/host-path"}
        self._node.apply(manifest("StorageClass", "deleting", **provisioner))
        with step("install a release, and list its changes"):
            self._install()
            self._in_pod("touch", "/data/posts")
            self._check_changes()
        for description, mistake in (
            ("undelete a terminating namespace with Jobs", self._while_terminating),
            ("undelete a namespace that Helm has created again", self._after_reinstall),
            ("undelete after helm uninstall", self._after_uninstall),
        ):
            with step(description):
                mistake()
                require("posts" in self._in_pod("ls", "/data"), "the data")
                self._install()  # Helm must accept its restored record.
        with step("undelete too late for the volume"):
            self._too_late()

    def _kubectl(self, *arguments):
        return self._node.kubectl("--namespace=blog", *arguments)

    def _helm(self, *arguments):
        helm(*arguments, "--namespace=blog", environment=self._node.environment)

    def _install(self):
        self._helm("upgrade", "--install", "--create-namespace", "blog", CHART)

    def _in_pod(self, *command):
        def is_running():
            return "'ready': True" in str(self._node.get("pods/db-0", namespace="blog"))

        self._node.wait(is_running, "the pod")
        return self._kubectl("exec", "db-0", "--", *command)

    def _undelete(self, *options, may_fail=False):
        arguments = ("undelete", "ns/blog", "--yes", *self._scenario.backup, *options)
        return self._scenario.kubernetes(*arguments, may_fail=may_fail)

    def _changes(self):
        lines = self._scenario.without_secrets("changes", "--namespace=blog").out.splitlines()
        return [line.split()[3:] for line in lines[1:]]

    def _check_changes(self):
        rows = self._changes()
        require({row[0].lower() for row in rows} == {"helm"}, f"only Helm's changes in {rows}")

    def _while_terminating(self):
        container = (f"--image={PAUSE}", "--", "true")
        self._kubectl("create", "job", "once", *container)
        self._kubectl("wait", "--for=condition=Complete", "--timeout=4m", "job/once")
        ttl = f'{{"spec": {{"ttlSecondsAfterFinished": {JOB_TTL_SECONDS}}}}}'
        self._kubectl("patch", "job/once", "--patch", ttl)
        minute = int(time.time() + JOB_TTL_SECONDS) // 60 + 1
        self._kubectl(
            "create", "cronjob", "hourly", f"--schedule={minute % 60} * * * *", *container
        )
        self._kubectl("delete", "namespace/blog", "--wait=false")
        errors = self._undelete(may_fail=True).err
        require("1 volume set to Retain" in errors, f"a saved volume: {errors}")
        patch = re.search("kubectl patch.*", errors)[0]
        require("no change" in self._node.shell(patch), "the effect of the printed command")
        self._kubectl("wait", "--for=delete", "--timeout=4m", "namespace/blog")
        self._node.wait(lambda: time.time() > 60 * minute, "a missed run")
        plan = self._undelete().out
        require(re.search("skip +job/once", plan), f"an expired Job in {plan}")
        self._in_pod("true")
        require(not self._kubectl("get", "jobs", "--output=name"), "no Job")
        require(["vardctl", "created", "blog", "statefulset/db"] in self._changes(), "the author")

    def _after_reinstall(self):
        volume = self._volume()
        self._kubectl("delete", "namespace/blog")
        self._install()
        errors = self._undelete(may_fail=True).err
        require(f"released volume {volume}" in errors, f"the volume's name in {errors}")
        self._node.shell("\n".join(commands_in(errors)))
        self._undelete("--at", re.search(r"again with --at (\d+)", errors)[1])

    def _after_uninstall(self):
        self._helm("uninstall", "blog")
        self._kubectl("wait", "--for=delete", "--timeout=4m", "pod/db-0")
        errors = self._undelete("--dry-run", may_fail=True).err
        self._undelete("--at", re.search(r"To undo that, give --at (\d+)", errors)[1])

    def _too_late(self):
        volume = f"pv/{self._volume()}"
        self._kubectl("patch", volume, '-p={"spec": {"persistentVolumeReclaimPolicy": "Delete"}}')
        self._kubectl("delete", "namespace/blog")
        self._kubectl("wait", "--for=delete", "--timeout=4m", volume)
        plan = self._undelete(may_fail=True).out
        require("come back empty: data-db-0" in plan, f"a warning in {plan}")
        require(not self._in_pod("ls", "/data"), "an empty volume")

    def _volume(self):
        return self._kubectl("get", "pvc/data-db-0", "--output=jsonpath={.spec.volumeName}")
