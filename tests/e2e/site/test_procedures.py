"""Runs the procedures of docs/start/deploy.md in a random order, with TLS and authentication.

Each command that changes the site or root's password is killed at a random step and then repeated,
while a client writes. After each procedure, the site and every member are compared with a model.
"""

import base64
import itertools
import json
import random
import re
import shutil
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial

import msgspec
import pytest

from tests.e2e.site.machines import Machine, identity, status_of
from tests.harness.clients.vardctl import run_vard_http, run_with_environment
from tests.harness.paths import ROOT
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import Client, ClientError, Tls, keys, v3
from vard_http.client.v3 import keys as v3_keys
from vard_http.client.v3 import maintenance

STEPS = {"add-member": 45, "remove-member": 40, "revoke": 14, "issue": 24, "passwd": 8}
"""Each command has about this many steps, as killed.py counts them."""

WRITE_INTERVAL_SECONDS = 0.3
MAX_WRITES = 10_000
"""The timeout of a test ends it before it has written this many keys."""


class Operator(ExitStack):
    """Changes a site, and keeps the model of what must then hold. Closing it ends the members."""

    def __init__(self, site, seed):
        super().__init__()
        self.site = site
        self.random = random.Random(seed)
        self._names = (f"node{number}" for number in itertools.count(1))
        self._keys = itertools.count()
        self.members = [self._new_machine() for _ in range(3)]
        self.passwords = ["password0"]
        """The last one is current."""
        self.revoked = []
        """Has a TLS context for each revoked certificate, and whether that is a peer's."""
        self.acknowledged = {"v2": [], "v3": []}

    def set_up(self):
        members = [f"--member={member.argument}" for member in self.members]
        succeeds(run_vard_http(["init", f"--out={self.site}", *members]))
        for words in (["shop"], ["login", "--no-user"]):
            succeeds(run_vard_http(["issue", *words, f"--site={self.site}"]))
        self._install()
        for member in self.members:
            member.spawn()
        self._await_members()
        setup = ["auth", "setup", "--grant=shop=/shop/*"]
        succeeds(run_with_environment(setup, self._environment(), b"password0\n"))

    def add_member(self, machine=None):
        machine = machine or self._new_machine()
        self._change_site("add-member", machine.argument)
        machine.install(self.site)
        machine.spawn()
        admit = ["member", "add", "--learner", "--promote", machine.name, machine.peer_url]
        repeat_while("unhealthy cluster", lambda: run_with_environment(admit, self._environment()))
        self.members.append(machine)
        self._restart_members()

    def remove_live_member(self):
        self._remove(is_dead=False).close()
        self._restart_members()

    def remove_dead_member(self):
        self._remove(is_dead=True)
        self._restart_members()

    def replace_machine(self):
        """Gives the successor of a dead member its name and address."""
        machine = self._remove(is_dead=True)
        shutil.rmtree(machine.directory / "data")
        self.add_member(machine)

    def replace_certificate(self):
        self.revoked.append((identity(self.site / "shop"), False))
        self._change_site("revoke", "shop")
        self._change_site("issue", "shop")
        self._install()

    def change_password(self):
        password = f"password{len(self.passwords)}"
        # The certificate admin would make the old password unnecessary.
        environment = self._environment("login") | {"ETCDCTL_USER": f"root:{self.passwords[-1]}"}
        words, typed = ["auth", "passwd"], f"{password}\n".encode()
        self._kill(STEPS["passwd"], ["vardctl", *words], environment, typed)
        succeeds(run_with_environment(words, environment, typed))
        self.passwords.append(password)

    def write(self):
        """Writes a new key in each API. Raises ClientError."""
        key = f"/written/{next(self._keys)}"
        for api, kind, call in (("v2", Client, keys.set), ("v3", v3.Client, v3_keys.put)):
            with self._client(kind, *self.members) as client:
                client.call(call(key, key))
            self.acknowledged[api].append(key)

    def judge(self):
        wait_until(self.write, stops_raising=(ClientError,))
        self._judge_files()
        for member in self.members:
            self._judge_contents(member)
            self._judge_certificates(member)
            self._judge_passwords(member)

    def _judge_files(self):
        plan = msgspec.yaml.decode((self.site / "ca/site.yaml").read_bytes())
        planned = [(each["name"], each["port"]) for each in plan["members"]]
        assert planned == [(member.name, member.client_port) for member in self.members]
        cluster = ",".join(f"{member.name}={member.peer_url}" for member in self.members)
        configured = {
            path.parent.name: msgspec.yaml.decode(path.read_bytes())["initial-cluster"]
            for path in self.site.glob("[!.]*/vard-http.yaml")
        }
        assert configured == {member.name: cluster for member in self.members}
        for name in ("admin", "shop", "login"):
            assert f"ENDPOINTS={self._endpoints()}\n" in (self.site / name / "env").read_text()

    def _judge_contents(self, member):
        v2_written, v3_written = (set(each) for each in self.acknowledged.values())
        listed = self._read(v3.Client, member, maintenance.members(linearizable=True))
        expected = [(each.name, (each.peer_url,)) for each in self.members]
        assert sorted((each.name, each.peer_urls) for each in listed) == sorted(expected)
        nodes = self._read(Client, member, keys.get("/written")).node.nodes
        assert v2_written <= {node.key for node in nodes if node.value == node.key}
        page = v3_keys.read_page(b"/written/", b"/written0", 0, limit=MAX_WRITES)
        pairs = self._read(v3.Client, member, page).keys
        assert v3_written <= {each.key.decode() for each in pairs if each.value == each.key}

    def _judge_certificates(self, member):
        def is_rejected(context, is_peer):
            port = member.peer_port if is_peer else member.client_port
            return status_of(port, context, "GET", "/version") is None

        for context, is_peer in self.revoked:
            wait_until(partial(is_rejected, context, is_peer), "a revoked certificate is rejected")
        for other, is_peer in itertools.product(self.members, (False, True)):
            assert not is_rejected(identity(self.site / other.name, peer=is_peer), is_peer)
        get = partial(status_of, member.client_port, identity(self.site / "shop"), "GET")
        assert (get("/v2/keys/shop/absent"), get("/v2/keys/written")) == (404, 401)

    def _judge_passwords(self, member):
        request = partial(status_of, member.client_port, identity(self.site / "login"))
        for password in self.passwords:
            basic = base64.b64encode(f"root:{password}".encode()).decode()
            login = json.dumps({"name": "root", "password": password})
            statuses = (
                request("GET", "/v2/auth/users", headers={"Authorization": f"Basic {basic}"}),
                request("POST", "/v3/auth/authenticate", login),
            )
            assert statuses == ((200, 200) if password == self.passwords[-1] else (401, 400))

    def _remove(self, *, is_dead):
        """Removes one of at least three members, so that the others have a quorum."""
        if len(self.members) < 3:
            self.add_member()
        machine = self.random.choice(self.members)
        folder = self.site / machine.name
        self.revoked += [(identity(folder, peer=is_peer), is_peer) for is_peer in (False, True)]
        if is_dead:
            machine.kill()
        self._change_site("remove-member", machine.name)
        self.members.remove(machine)
        self._install()
        self.judge()  # The manual promises the revocation without a restart.
        wait_until(self._check_warns, "`vardctl check` asks for the restart")
        return machine

    def _change_site(self, command, argument):
        words = [command, argument, f"--site={self.site}"]
        self._kill(STEPS[command], ["vard-http", *words], {})
        if command == "remove-member":
            repeat_while("has not confirmed the removal", lambda: run_vard_http(words))
        else:
            result = run_vard_http(words)
            # The kill may have come after the last change, which the model then confirms.
            assert result.status == 0 or re.search("already exists|used twice", result.err), result

    def _kill(self, steps, words, environment, typed=b""):
        step = self.random.randint(1, steps)
        result = subprocess.run(
            [sys.executable, "-m", "tests.e2e.site.killed", str(step), *words],
            cwd=ROOT,
            env={"XDG_CONFIG_HOME": "/none", **environment},
            input=typed,
            capture_output=True,
            start_new_session=True,  # Without a terminal, a prompt reads standard input.
        )
        print(*words[:3], result.stderr.decode())
        assert result.returncode == -signal.SIGKILL

    def _install(self):
        for member in self.members:
            member.install(self.site)

    def _restart_members(self):
        self._install()
        for member in self.members:
            assert member.terminate() == -signal.SIGTERM, member.log()
            member.spawn()
            self._await_members()
        wait_until(lambda: not self._check_warns(), "the members have the new initial-cluster")

    def _check_warns(self):
        """Returns whether `vardctl check` finds a member that runs with an old list of members."""
        return "lists other members" in run_with_environment(["check"], self._environment()).out

    def _await_members(self):
        for member in self.members:
            self._read(v3.Client, member, maintenance.members(linearizable=True))

    def _read(self, kind, member, call):
        """Returns a member's response as soon as it has a leader."""

        def read():
            assert member.alive, member.log()
            with self._client(kind, member) as client:
                return client.call(call)

        return wait_until(read, stops_raising=(ClientError,))

    def _client(self, kind, *members):
        folder = self.site / "admin"
        tls = Tls(folder / "ca.pem", folder / "admin.pem", folder / "admin-key.pem")
        return kind([member.url for member in members], tls=tls)

    def _environment(self, name="admin"):
        folder = self.site / name
        return {
            "ETCDCTL_API": "3",
            "ETCDCTL_ENDPOINTS": self._endpoints(),
            "ETCDCTL_CACERT": f"{folder}/ca.pem",
            "ETCDCTL_CERT": f"{folder}/{name}.pem",
            "ETCDCTL_KEY": f"{folder}/{name}-key.pem",
            "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        }

    def _endpoints(self):
        return ",".join(member.url for member in self.members)

    def _new_machine(self):
        return self.enter_context(Machine(next(self._names)))


def succeeds(result):
    assert result.status == 0, result


def repeat_while(rejection, command):
    """Runs a command until it succeeds. It may fail only with the text `rejection`."""

    def has_succeeded():
        result = command()
        assert result.status == 0 or rejection in result.err, result
        return result.status == 0

    wait_until(has_succeeded, f"the cluster stops saying {rejection!r}")


def write_until(is_over, operator):
    while not is_over.wait(WRITE_INTERVAL_SECONDS):
        with suppress(ClientError):
            operator.write()


@pytest.mark.parametrize("seed", [1, 2])
def test_procedures_whose_commands_are_killed_and_repeated(seed, tmp_path):
    is_over = threading.Event()
    with Operator(tmp_path / "site", seed) as operator, ThreadPoolExecutor() as pool:
        operator.set_up()
        procedures = [
            operator.add_member,
            operator.remove_live_member,
            operator.remove_dead_member,
            operator.replace_machine,
            operator.replace_certificate,
            operator.change_password,
        ]
        operator.random.shuffle(procedures)
        writer = pool.submit(write_until, is_over, operator)
        try:
            for procedure in procedures:
                print(procedure.__name__)
                procedure()
                operator.judge()
        finally:
            is_over.set()
        writer.result()
