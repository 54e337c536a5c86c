"""Types the procedures of docs/standby.md, with three members on each side, TLS and auth."""

import re
import subprocess

import pytest
import yaml

from tests.packaging.deployment import MACHINES, Deployment, as_machine, command_blocks, section
from tests.standby.bystander import Bystander
from tests.standby.support import eventually
from vard_http.deploy.bundle import read_bundle
from vard_http.dial.tls import Tls

pytestmark = pytest.mark.etcd

MOVE = "Move from etcd without an outage"
ETCDCTL = "ETCDCTL_ENDPOINTS=https://10.0.0.1:2379 etcdctl"


def settings_in(page, heading):
    return re.search(r"(?s)```yaml\n(.*?)```", section(page, heading))[1]


def start_etcd(shell, directory):
    for machine in MACHINES:
        text = read_bundle(shell.directory / "site" / f"node{machine}").text
        settings = yaml.safe_load(shell.localize(text, machine))
        shared = re.compile("name|initial-cluster|.*-(urls|file|auth)")
        flags = [f"--{name}={value}" for name, value in settings.items() if shared.fullmatch(name)]
        command = ["etcd", *flags, f"--data-dir=node{machine}.{directory}", "--bcrypt-cost=4"]
        process = subprocess.Popen(command, cwd=shell.directory, stderr=subprocess.DEVNULL)
        shell.enter_context(process)
        shell.callback(process.kill)
        (shell.directory / f"10.0.0.{machine}.pid").write_text(str(process.pid))


@pytest.fixture
def shell(tmp_path, bystanders):
    with Deployment(tmp_path) as shell:
        own = re.sub(r":23(\d\d)", r":24\1", shell.create_site())
        for machine in MACHINES:
            shell.configure(machine, own + settings_in("standby.md", MOVE))
            shell.start(machine)
        start_etcd(shell, "first")
        shell.type("vard-http issue operator --no-user\n. site/operator/env\n")
        for command in ("put k before", "user add root", "auth enable"):
            shell.type(f"{ETCDCTL} {command}")
        files = shell.type("echo $ETCDCTL_CACERT $ETCDCTL_CERT $ETCDCTL_KEY").split()
        port = int(shell.localize("10.0.0.1:2379", 1).rpartition(":")[2])
        bystanders["etcd"] = Bystander(port, Tls(*files).context())
        shell.callback(bystanders["etcd"].close)
        # This stands in for ssh and systemd.
        shell.type("mkdir bin; echo 'kill -9 $(cat $1.pid)' > bin/ssh; chmod +x bin/ssh")
        shell.type("export PATH=$PWD/bin:$PATH ETCDCTL_USER=root\n")
        eventually(lambda: shell.type(command_blocks("standby.md", MOVE)[0]))
        bystanders["etcd"].expect_fence()
        yield shell


def test_moving_from_etcd_and_back(shell, bystanders):
    shell.type(command_blocks("standby.md", MOVE)[1])
    bystanders["etcd"].close()
    assert "before" in shell.type(f"{ETCDCTL} put k after --prev-kv")
    assert "user name is empty" in shell.type(f"unset ETCDCTL_USER; ! {ETCDCTL} get k 2>&1")
    save, restore = command_blocks("standby.md", "The way back")
    shell.type(save)
    for machine in MACHINES:
        shell.stop(machine)
        shell.type(as_machine(restore, machine), machine)
    start_etcd(shell, "etcd")
    assert shell.type(f"{ETCDCTL} get k; {ETCDCTL} get k --rev 2") == "k\nafter\nk\nbefore\n"


def test_surviving_the_loss_of_a_site(shell):
    shell.type("kill -9 $(for file in *.pid; do cat $file; echo; done)")
    assert "are lost" in shell.type(*command_blocks("standby.md", "Survive the loss of a site"))
    assert shell.type("vardctl get --v3 k") == "before\n"
