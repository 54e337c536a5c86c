"""Types the procedures of standby.md and hand-back.md, with three members a side, TLS and auth."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from tests.e2e.standby.bystander import Bystander
from tests.harness.servers.deployment import (
    MACHINES,
    Deployment,
    as_machine,
    command_blocks,
    section,
)
from tests.harness.servers.standby import CHECK_ERRORS
from tests.harness.waiting import wait_until
from vard_http._cli.deploy.bundle import read_bundle
from vard_http._dial.tls import Tls

pytestmark = pytest.mark.etcd

MOVE = "Move from etcd without an outage"
ETCDCTL = "ETCDCTL_ENDPOINTS=https://10.0.0.1:2379 etcdctl"
SSH_FOR_HAND_BACK = """case $2 in
    *restore*) sh $1.sh ;;
    *disable*) kill $(cat $1.pid) ;;
    *enable*) touch enabled ;;
esac"""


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
            shell.configure(machine, own + settings_in("guides/standby.md", MOVE))
            shell.start(machine)
        start_etcd(shell, "first")
        shell.type("vard-http issue operator --no-user\n. site/operator/env\n")
        for command in ("put k before", "user add root"):
            shell.type(f"{ETCDCTL} {command}")
        files = shell.type("echo $ETCDCTL_CACERT $ETCDCTL_CERT $ETCDCTL_KEY").split()
        port = int(shell.localize("10.0.0.1:2379", 1).rpartition(":")[2])
        bystanders["etcd"] = Bystander(port, Tls(*files).context())
        shell.callback(bystanders["etcd"].close)
        # This stands in for ssh and systemd.
        shell.type("mkdir bin; echo 'kill -9 $(cat $1.pid)' > bin/ssh; chmod +x bin/ssh")
        shell.type("export PATH=$PWD/bin:$PATH ETCDCTL_USER=root\n")
        wait_until(
            lambda: shell.type(command_blocks("guides/standby.md", MOVE)[0]),
            stops_raising=CHECK_ERRORS,
        )
        bystanders["etcd"].expect_fence()
        yield shell


def test_moving_from_etcd_and_back(shell, bystanders):
    shell.type(command_blocks("guides/standby.md", MOVE)[1])
    bystanders["etcd"].close()
    shell.type(f"{ETCDCTL} auth enable")  # A takeover refuses etcd 3.4 and 3.5 if they have that.
    assert "before" in shell.type(f"{ETCDCTL} put k after --prev-kv")
    assert "user name is empty" in shell.type(f"unset ETCDCTL_USER; ! {ETCDCTL} get k 2>&1")
    dry_run, restore, hand_back = command_blocks("guides/hand-back.md", "The move")
    assert "will pause" in shell.type(dry_run)
    for machine in MACHINES:
        script = as_machine(restore.replace("/var/lib/etcd/back", "node1.etcd"), machine)
        (shell.directory / f"10.0.0.{machine}.sh").write_text(shell.localize(script, machine))
        (shell.directory / f"10.0.0.{machine}.pid").write_text(str(shell.pid(machine)))
    (shell.directory / "bin" / "ssh").write_text(SSH_FOR_HAND_BACK)
    shell.type("ln -s /bin/true bin/scp")

    def is_switched():
        assert handing_back.done() or (shell.directory / "enabled").exists()

    with ThreadPoolExecutor() as pool:
        handing_back = pool.submit(shell.type, hand_back)
        wait_until(is_switched, stops_raising=CHECK_ERRORS)
        for machine in MACHINES:
            shell.stop(machine)
        start_etcd(shell, "etcd")
        assert "handed back" in handing_back.result()
    shell.type(f"{ETCDCTL} put other value")
    assert shell.type(f"{ETCDCTL} get k; {ETCDCTL} get k --rev 2") == "k\nafter\nk\nbefore\n"


def test_surviving_the_loss_of_a_site(shell):
    shell.type("kill -9 $(for file in *.pid; do cat $file; echo; done)")
    assert "are lost" in shell.type(
        *command_blocks("guides/standby.md", "Survive the loss of a site")
    )
    assert shell.type("vardctl get --v3 k") == "before\n"
