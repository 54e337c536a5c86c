"""Finds the fields in the commands' JSON. Running this module adds new ones to json_fields.txt.

A line has a command, its flag and the path of a field, such as `vardctl user get --json roles`.
The commands run against a member that has some of everything. The fields that appear only under
load or in a fault are also taken from the types that declare them, in lines that begin with `type`.
"""

import shlex
import tempfile
from contextlib import ExitStack, chdir
from pathlib import Path

import msgspec.inspect

from tests.harness.clients.v3 import post_v3
from tests.harness.clients.vardctl import documents_in, run_vard_http, run_with_environment
from tests.harness.samples.kube_values import in_json, pod, secret
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import await_status, client, url_of
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._backup.recovery.inspection import Report
from vard_http._monitoring.diagnosis.metrics import SnapshotTransfer
from vard_http._monitoring.reports import messages
from vard_http._standby.messages import Status
from vard_http.client import Client

RECORD = Path(__file__).with_name("json_fields.txt")

TYPES = (
    *(messages.TrafficReport, messages.SlowReport, messages.WatchersReport, messages.UsageReport),
    *(Status, SnapshotTransfer, Report),
)

BINARY = "\udcff"
"""This stands for the byte 0xff, which is not UTF-8, and so makes a field end in `_base64`."""

READS = {
    "get": ["/a/k", "/a/timed", "--v3 --prefix ''"],
    "ls": ["-r /a", "--v3 a"],
    "watch": ["-r /a --after-index 1"],
    "find": ["k"],
    "history": ["/a/k", "--v3 a/k", f"--v3 a/k{BINARY}", "--v3"],
    "kubernetes changes": ["--since 1 --all"],
    "lock": ["--who --v3 job"],
    "lease": [""],
    "lease list": [""],
    "lease show": ["{lease}"],
    "lease keep-alive": ["--once {lease}"],
    "status": [""],
    "check": [""],
    "top": [""],
    "slow": ["-n 1"],
    "watchers": [""],
    "du": [""],
    "standby": ["--endpoints {standby}"],
    "standby status": ["--endpoints {standby}"],
}
"""These run with `--json`, and with `-o json`, which they had first."""

READS_WITHOUT_OUTPUT_OPTION = {
    "diff": ["--v3 @{revision}"],
    "undo": ["--v3 @{revision} --dry-run"],
    "dump": ["/a --source listing", "--v3", "--v3 a -o dump.json"],
    "load": ["dump.json --to b --dry-run", "dump.json --to taken --dry-run"],
    "kubernetes undelete": ["configmap gone -n shop --dry-run"],
    "lock": ["--who held"],
    "cluster-health": [""],
    "member list": [""],
    "user list": [""],
    "user get": ["ann"],
    "role list": [""],
    "role get": ["ops"],
    "auth status": [""],
    "why": ["/a/k --user ann"],
    "context list": [""],
    "--version": [""],
}

CHANGES = {
    "set": ["/c{run}/k 1 --ttl 1h"],
    "mk": ["/c{run}/new 1"],
    "update": ["/c{run}/k 2"],
    "mkdir": ["/c{run}/d"],
    "setdir": ["/c{run}/e"],
    "updatedir": ["/c{run}/e --ttl 1h"],
    "rmdir": ["/c{run}/d"],
    "rm": ["/c{run}/k", "--v3 -r doomed{run}"],
    "bench": ["-n 20 --keys 1 -c 1 --reads 0"],
    "lease grant": ["1h"],
    "lease revoke": ["--yes {run}"],
    "compact": ["{run}"],
    "defragment": [""],
    "alarm": [""],
    "alarm list": [""],
    "alarm disarm": [""],
}
"""These too run with both flags. `run` is 1 and then 2."""

LAST_CHANGES = {
    "history purge": ["--yes --wait 0"],
    "member add": ["--learner n2 {unused}"],
}

SERVER_PROGRAM = {
    "backup": ["second.backup --endpoints {url}"],
    "inspect": ["second.backup", "backups"],
    "restore": ["second.backup --data-dir restored"],
    "salvage": ["salvaged.backup --data-dir restored"],
}

STATUSES = {
    "check": (0, 1, 2),  # A single member without TLS gets warnings.
    "load": (0, 4),  # There is a conflict.
}


def recorded():
    return set(RECORD.read_text("utf-8").splitlines())


def current():
    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        lines = set(Commands(stack, directory).fields())
    for kind in TYPES:
        paths = declared_paths(msgspec.inspect.type_info(kind))
        lines.update(f"type {kind.__name__} {path}" for path in paths)
    return lines


def paths_in(value, path=""):
    if isinstance(value, list):
        for item in value:
            yield from paths_in(item, f"{path}[]")
    elif isinstance(value, dict):
        for name, item in value.items():
            yield f"{path}.{name}".lstrip(".")
            yield from paths_in(item, f"{path}.{name}")


def declared_paths(kind, path="", outer=()):
    """Yields the paths of a type's fields. It stops at a type that is one of the `outer` ones."""
    if hasattr(kind, "fields") and kind.cls not in outer:
        for field in kind.fields:
            yield f"{path}.{field.encode_name}".lstrip(".")
            yield from declared_paths(field.type, f"{path}.{field.encode_name}", (*outer, kind.cls))
    elif hasattr(kind, "item_type"):
        yield from declared_paths(kind.item_type, f"{path}[]", outer)
    for choice in getattr(kind, "types", ()):
        yield from declared_paths(choice, path, outer)


class Commands:
    """Runs the commands in `directory`, against a member and its standby."""

    def __init__(self, stack, directory):
        flags = ["--bcrypt-cost=4", "--warning-unary-request-duration=1ns", "--history-exclude="]
        self.server = stack.enter_context(start_server("vard", flags))
        url = url_of(self.server)
        self.environment = {
            "XDG_CONFIG_HOME": directory,
            "ETCDCTL_ENDPOINTS": url,
            "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        }
        unused = lease_port()
        stack.callback(unused.release)
        self.values = {"url": url, "unused": url_of(unused)}
        """These are inserted in the commands' arguments."""
        stack.enter_context(chdir(directory))
        Path("backups").mkdir()
        self.fill_v2(stack.enter_context(Client(url, timeout=TIMEOUT_SECONDS)), stack)
        self.fill_v3(stack.enter_context(client(self.server)))
        standby = stack.enter_context(start_server("vard", [f"--standby-of={url}"]))
        await_status(standby, healthy=True)
        self.values["standby"] = url_of(standby)

    def fill_v2(self, v2, stack):
        v2.set("/a/k", "1")
        v2.set("/a/k", "2")
        v2.set("/a/timed", "1", ttl=3600)
        v2.set("/a/d/k", "1")
        stack.enter_context(v2.lock("held", ttl=3600))

    def fill_v3(self, v3):
        lease = v3.grant(3600)
        binary = BINARY.encode(errors="surrogateescape")
        v3.put("/registry/namespaces/shop", in_json("Namespace", "shop"))
        v3.put("/registry/configmaps/shop/gone", in_json("ConfigMap", "gone"))
        v3.put("/registry/pods/shop/web-0", pod("web:1"))
        v3.put(b"a/k" + binary, binary)
        for key in ("taken/k", "doomed1/k", "doomed2/k"):
            v3.put(key, "other")
        self.values |= {"lease": f"{lease:x}", "revision": v3.put("a/k", "1")}
        v3.put("a/k", "2")
        v3.put(b"a/k" + binary, binary * 2)
        v3.put("/registry/secrets/shop/database", secret("password"))
        v3.delete("/registry/configmaps/shop/gone")
        v3.put(f"job/{lease:x}", "holder", lease=lease)
        waiter = v3.grant(3600)
        v3.put(f"job/{waiter:x}", "waiter", lease=waiter)
        for id in (1, 2):
            post_v3(self.server, "lease/grant", ID=id, TTL=3600)
            v3.put(f"leased/{id}", "", lease=id)

    def fields(self):
        # Once there are users, a backup needs a login.
        yield from self.fields_of({"backup": ["backups/first.backup"]}, "--json")
        yield from self.fields_of(SERVER_PROGRAM, "--json", "vard-http")
        for line in ("user add ann:pw", "role add ops", "context save here"):
            self.run(line.split())
        yield from self.fields_of(READS, "--json")
        yield from self.fields_of(READS, "-o json")
        yield from self.fields_of(READS_WITHOUT_OUTPUT_OPTION, "--json")
        for run, flag in enumerate(("--json", "-o json"), 1):
            self.values["run"] = run
            yield from self.fields_of(CHANGES, flag)
        yield from self.fields_of(LAST_CHANGES, "--json")

    def fields_of(self, commands, flag, program="vardctl"):
        for name, cases in commands.items():
            for case in cases:
                if name.startswith("alarm"):
                    post_v3(self.server, "maintenance/alarm", action=1, memberID=1, alarm=1)
                words = shlex.split(f"{flag} {name} {case.format(**self.values)}")
                output = self.run(words, program, STATUSES.get(name, (0,)))
                if (name, flag) == ("watch", "-o json"):  # As in etcdctl, a line names the key.
                    output = output.partition("\n")[2]
                paths = paths_in(documents_in(output))
                if name in ("top", "slow"):  # Which keys they show depends on timing.
                    paths = (path.removesuffix("_base64") for path in paths)
                yield from (f"{program} {name} {flag} {path.removeprefix('[].')}" for path in paths)

    def run(self, words, program="vardctl", statuses=(0,)):
        if program == "vardctl":
            result = run_with_environment(words, self.environment)
        else:
            result = run_vard_http(words)
        assert result.status in statuses, (words, result)
        return result.out


if __name__ == "__main__":
    before = recorded()
    added = sorted(current() - before)
    RECORD.write_text("".join(f"{line}\n" for line in sorted({*before, *added})), "utf-8")
    print(*added, f"{len(added)} lines added to {RECORD.name}", sep="\n")
