"""Runs every command that changes something with three slips of an operator.

Its input is empty, another cluster responds at the URL that the member advertises, or the disk for
its own files is full. The members are real processes with TLS.
"""

import asyncio
import os
import resource
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import click
import pytest

from tests.harness.clients.v3 import enable_auth
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import Endpoint, start_server
from tests.harness.servers.secure import Authority, secure_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._cli import main as cli
from vard_http._dial.http import HttpClient
from vard_http._monitoring.diagnosis.poll import Observer, Prober
from vard_http._standby.hand_back.members import Members
from vard_http._standby.source import Source
from vard_http._vardctl import main
from vard_http.client import AsyncClient, Client, ClusterUnavailable, Tls, v3
from vard_http.client.v3 import maintenance

pytestmark = pytest.mark.ci

PASSWORD = "the-password"


def in_both_apis(*lines):
    return [f"{line} {api}" for api in ("--v2", "--v3") for line in lines]


CHANGES = [
    *in_both_apis("set /a/k 1", "put /a/k 2", "mk /a/new 1", "update /a/k 3", "edit /a/k"),
    *("mkdir /d", "setdir /e", "updatedir --ttl 600 /e", "rmdir /d", "rmdir /e"),
    *in_both_apis("dump /a -o dump.json", "load dump.json --to /b", "rm -r /b"),
    *in_both_apis("undo /a/k@6 --yes", "put /c 1", "del /c"),
    *(f"lock {api} job -- true" for api in ("--v2", "--v3")),
    *("lease grant 600", "alarm disarm", "compact --yes", "defragment --cluster", "defrag"),
    *("history purge --yes", "bench -n 10 --keys 2", "backup all.backup"),
    *in_both_apis("user add ann", "user passwd ann", "role add ops", "user grant ann --roles ops"),
    *in_both_apis("role grant ops --path /a/* --rw", "role revoke ops --path /a/* --rw"),
    *in_both_apis("user revoke ann --roles ops", "role remove ops", "user remove ann"),
    *(
        "auth setup --grant shop=/shop/*",
        "auth passwd",
        *in_both_apis("auth disable", "auth enable"),
    ),
    *("context save a", "context use a", "context save b", "context remove b"),
]
"""These succeed in this order, if their input is a password."""

REJECTED = [
    "import --snap dump.json",
    *("lease revoke 1 --yes", "lease keep-alive 1", "elect '' me"),
    *("member add n2 nonsense", "member promote 1", "member update 1 x", "member remove 1"),
    *("kubernetes undelete namespace shop --yes", "kubernetes export --namespace shop --at 999"),
    *(f"standby {verb}" for verb in ("abort", "pause", "resume", "promote", "takeover")),
    "standby hand-back back.db --switch true",
]
"""These fail, for want of an object to act on."""

ONLY_READ = {
    *("get", "ls", "watch", "exec-watch", "find", "diff", "why", "tree", "completion", "docs"),
    *("cluster-health", "status", "check", "top", "slow", "watchers", "du", "kubernetes changes"),
    *("member list", "standby status", "standby verify", "user get", "user list", "role get"),
    *("role list", "auth status", "lease list", "lease show", "lease timetolive", "alarm list"),
    "context list",
}
POLLS = ["cluster-health", "status", "top --once", "slow", "watchers", "du", "check"]
"""These read from the advertised URLs."""

SERVER_PROGRAM = [
    "init --out new --member n1=localhost",
    *("issue shop", "add-member n2=localhost:3000", "renew", "install site/n1 --root root"),
    "revoke shop",
    "backup copy.backup --endpoint {url} --ca-file {ca} --user root",
    "restore first.backup --data-dir restored",
    "salvage salvaged.backup --data-dir stopped",
    "backup reset.backup --data-dir stopped --reset-root",
]
"""These commands of `vard-http` write files, and succeed if their input is a password."""

COPIES = [
    "move --from {url} --from-ca-file {ca} --from-user root --to {url} --prefix /moved",
    "import --from {url} --from-ca-file {ca} --to {url} --to-ca-file {ca} --to-user root",
]
"""These need two clusters, and so are walked only as far as their password."""

NOT_WALKED = {"inspect", "dev", "gateway", "resize", "remove-member"}
"""These read or serve. `resize` has no input and no files, and follows no advertised URL.

`remove-member` needs the cluster of a site, which tests/e2e/site/ has.
"""


def command_names(command, name=""):
    if not isinstance(command, click.Group):
        yield name
        return
    context = click.Context(command)
    for child in command.list_commands(context):
        yield from command_names(command.get_command(context, child), f"{name} {child}".strip())


@pytest.mark.smoke
def test_every_command_is_walked_or_only_reads():
    for name in set(command_names(main.vardctl)) - ONLY_READ:
        assert any(f"{line} ".startswith(f"{name} ") for line in CHANGES + REJECTED), name
    assert cli.SUBCOMMANDS.keys() - NOT_WALKED == {
        line.split()[0] for line in SERVER_PROGRAM + COPIES
    }


class Operator:
    """Reaches the `named` member at its own port. It advertises the URL of the `other` cluster."""

    def __init__(self, directory, stack, *shared_flags):
        authority = Authority(directory)
        pair = authority.issue("server", "127.0.0.1")
        flags = [f"--cert-file={pair.cert_file}", f"--key-file={pair.key_file}", "--bcrypt-cost=4"]
        flags += shared_flags
        other = stack.enter_context(secure_server(*flags))
        self.other_url = f"https://127.0.0.1:{other.tls_port}"
        flags.append(f"--advertise-client-urls={self.other_url}")
        named = stack.enter_context(secure_server(*flags))
        self.url = f"https://127.0.0.1:{named.tls_port}"
        self.ca = authority.ca_file
        self.tls = Tls(self.ca)
        self.environment = {
            "PATH": os.environ["PATH"],
            "XDG_CONFIG_HOME": str(directory / "work"),
            "EDITOR": "sed -i s/3/4/",
            "ETCDCTL_ENDPOINTS": self.url,
            "ETCDCTL_CACERT": self.ca,
            "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        }

    def vardctl(self, line, stdin=f"{PASSWORD}\n"):
        arguments = ["--debug", "--user", f"root:{PASSWORD}", *shlex.split(line)]
        return run_with_environment(arguments, self.environment, stdin.encode())

    def process(self, module, line, *, stdin=f"{PASSWORD}\n", is_disk_full=False):
        def limit_files():
            resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))

        return subprocess.run(
            [sys.executable, "-Bm", module, *shlex.split(line.format(url=self.url, ca=self.ca))],
            input=stdin,
            capture_output=True,
            text=True,
            env=self.environment,
            start_new_session=True,  # Without a terminal, a password is read from the input.
            preexec_fn=limit_files if is_disk_full else None,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )

    def raft_index(self, url):
        """Returns a number that every change raises, as does every login to v3 with auth on."""
        with Client(url, tls=self.tls) as client:
            return client.request("GET", "/debug/vars").json()["raft.status"]["commit"]


@pytest.fixture
def operator(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    with ExitStack() as stack:
        yield Operator(tmp_path, stack)


@pytest.fixture
def credentials_sent(monkeypatch):
    """Collects the origins to which this process sends a password, a token or any change."""
    origins = set()
    send = HttpClient.send

    def record(self, request, *arguments):
        if "Authorization" in dict(request.headers) or request.method != "GET":
            origins.add(request.origin)
        return send(self, request, *arguments)

    monkeypatch.setattr(HttpClient, "send", record)
    return origins


def files():
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def test_vardctl_bears_each_slip(operator, credentials_sent):
    untouched = operator.raft_index(operator.other_url)
    for line in CHANGES:
        before = files()
        if line.startswith(("dump", "backup", "context", "edit")):
            full = operator.process("vard_http._vardctl", line, is_disk_full=True)
            assert (full.returncode != 0, files()) == (True, before), line
            assert "Traceback" not in full.stderr, line
        if line.startswith(("user add", "user passwd", "auth setup", "auth passwd")):
            for empty in ("", "\n"):
                index = operator.raft_index(operator.url)
                result = run_with_environment(line.split(), operator.environment, empty.encode())
                assert (result.status, "needs a password" in result.err) == (1, True), line
                assert operator.raft_index(operator.url) == index, line
            result = operator.vardctl(line)
        else:
            result = operator.vardctl(line, stdin="")
        assert result.status == 0, (line, result.err)
        assert PASSWORD not in result.out + result.err, line
        for path in files().keys() - before.keys():
            assert line.startswith(("dump", "backup", "context")), f"{line} has written {path}"
            assert path.stat().st_mode & 0o077 == 0, path
    for line in REJECTED:
        assert operator.vardctl(line, stdin="").status != 0, line
    for line in POLLS:
        operator.vardctl(line)
    assert credentials_sent == {operator.url}
    assert operator.raft_index(operator.other_url) == untouched
    assert run_with_environment(["set", "/k", "v"], operator.environment).status != 0


@pytest.mark.slow
def test_the_server_program_bears_each_slip(operator):
    untouched = operator.raft_index(operator.other_url)
    assert operator.vardctl("auth setup").status == 0
    assert operator.vardctl("backup first.backup").status == 0
    assert cli.main(["restore", "first.backup", "--data-dir=stopped"]) == 0
    assert cli.main(["init", "--member=n1=localhost"]) == 0
    for line in SERVER_PROGRAM + COPIES:
        before = files()
        if "root" in line.replace("--root root", ""):
            empty = operator.process("vard_http", line, stdin="")
            assert (empty.returncode, "password is empty" in empty.stderr) == (1, True), line
        if line in SERVER_PROGRAM:
            full = operator.process("vard_http", line, is_disk_full=True)
            assert (full.returncode != 0, "Traceback" in full.stderr) == (True, False), line
            assert before.items() <= files().items(), line
            repeated = operator.process("vard_http", line)
            assert repeated.returncode == 0, (line, repeated.stderr)
    assert operator.raft_index(operator.other_url) == untouched


@pytest.mark.parametrize("client_class", [Client, v3.Client])
@pytest.mark.parametrize("probe", [True, False])
def test_a_sync_does_not_lead_to_another_cluster(operator, credentials_sent, client_class, probe):
    with client_class(operator.url, tls=operator.tls, username="a", password="b") as client:
        assert client.sync(probe=probe) == (operator.url,)
        with pytest.raises(ClusterUnavailable, match="another cluster responds"):
            client.request("PUT", "/v2/keys/k", endpoint=operator.other_url)
    assert credentials_sent == {operator.url}


def test_another_cluster_with_the_same_id_is_left_alone(tmp_path, credentials_sent):
    peer_url = Endpoint("same").peer_url
    same = ["--name=same", f"--initial-advertise-peer-urls={peer_url}"]
    same += [f"--initial-cluster=same={peer_url}", "--initial-cluster-token=same"]
    with ExitStack() as stack:
        operator = Operator(tmp_path, stack, *same)
        ids = set()
        for url in (operator.url, operator.other_url):
            with Client(url, tls=operator.tls) as client:
                ids.add(client.request("GET", "/v2/members").headers["x-etcd-cluster-id"])
        assert len(ids) == 1
        for line in (
            *("auth setup", "defragment --cluster", "bench -n 10 --keys 2", "cluster-health"),
            "history purge --yes",
        ):
            assert operator.vardctl(line).status == 0, line
        for client_class in (Client, v3.Client):
            login = {"username": "root", "password": PASSWORD}
            with client_class(operator.url, tls=operator.tls, **login) as client:
                assert client.sync() == client.sync() == (operator.url,)
    assert credentials_sent == {operator.url}


def test_repeated_polls_stay_with_the_named_cluster(operator):
    with Client(operator.other_url, tls=operator.tls) as other:
        for _ in range(5):  # Within a cluster, the member with the highest index lists the members.
            other.set("/k", "v")

    async def poll_twice():
        async with AsyncClient(tls=operator.tls) as client:
            observer = Observer(Prober(client, TIMEOUT_SECONDS), [operator.url])
            return [(await observer.poll()).cluster_id for _ in range(2)]

    first, second = asyncio.run(poll_twice())
    assert first == second


def test_a_hand_back_does_not_log_in_to_another_cluster(operator):
    assert operator.vardctl(f"--endpoints {operator.other_url} auth setup").status == 0
    source = Source([operator.url], operator.tls, "root", "only-for-the-named-cluster")
    assert [each.url for each in asyncio.run(Members(source).survey())] == [operator.url]


@pytest.mark.etcd
@pytest.mark.parametrize("kind", ["vard", "etcd"])
def test_a_member_shows_its_id_without_v2_and_with_auth(kind):
    with start_server(kind, ["--enable-v2=false"]) as server:
        enable_auth(server)
        url = server.endpoint.client_url
        alias = url.replace("127.0.0.1", "localhost")
        with v3.Client(alias, username="root", password="root") as client:
            assert client.sync() == (alias,)
            assert client.call(maintenance.status(url)).revision  # This has to show the ID first.

        async def read_ids_over_grpc():
            async with Source([url], Tls(), "root", "root").connect(url) as connection:
                return await connection.anonymous_cluster_id(), await connection.header()

        anonymous, header = asyncio.run(read_ids_over_grpc())
        assert anonymous == header.cluster_id


def test_a_variable_that_wins_over_the_context_is_named(operator):
    assert operator.vardctl("--endpoints staging.invalid:1 context save staging").status == 0
    for line in ("context use staging", "context list"):
        assert "ETCDCTL_ENDPOINTS is set, and wins" in operator.vardctl(line).err
    assert f"(cluster: {operator.url})" in operator.vardctl("compact").err
    del operator.environment["ETCDCTL_ENDPOINTS"]
    assert operator.vardctl("context list").err == ""


def test_an_empty_context_is_not_the_default_one(operator):
    for line in ("context save prod", "context use prod", "set /k v"):
        assert operator.vardctl(line).status == 0
    del operator.environment["ETCDCTL_ENDPOINTS"]
    for line in ("--context '' rm /k", "rm /k --context="):
        result = operator.vardctl(line)
        assert (result.status, "--context is empty" in result.err) == (1, True)
    assert operator.vardctl("get /k").out == "v\n"
