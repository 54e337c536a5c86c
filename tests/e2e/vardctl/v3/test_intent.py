"""A command acts on the API, the cluster and the value that its user meant, or fails."""

import json
import shlex
import subprocess
import sys

import click
import dns.name
import dns.resolver
import pytest

from tests.e2e.compat.nameserver import name_server
from tests.harness.clients.vardctl import run_vard_http, run_with_environment
from tests.harness.servers.secure import Authority, secure_server
from vard_http import embed
from vard_http._cli.main import SUBCOMMANDS
from vard_http._vardctl.main import vardctl as root_command
from vard_http.client import Client, ClientError, ClusterUnavailable, v3


def commands(command=root_command, path=""):
    yield path, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from commands(command.get_command(context, name), f"{path} {name}")


def spellings(command):
    options = [each for each in command.params if isinstance(each, click.Option)]
    return [(each, name) for each in options if not each.is_flag for name in each.opts]


@pytest.fixture
def v2(server):
    with Client(server.endpoint.client_url) as client:
        yield client
        for node in client.get("/").node.nodes:
            client.delete(node.key, recursive=True)


# Which API


@pytest.mark.parametrize(
    "line",
    [
        *(f"{name} /k" for name in ("get", "rm", "ls", "mkdir", "watch", "history", "tree")),
        *(f"{name} /k v" for name in ("set", "put", "mk", "update", "elect")),
        *("exec-watch /k -- true", "lock job -- true", "diff /k@1", "undo /k@1", "edit /k"),
        *("dump /k", "user list", "role add r", "auth disable"),
    ],
)
def test_etcdctls_variable_alone_chooses_no_api(vardctl, line):
    result = vardctl(line, ETCDCTL_API="3")
    assert (result.status, result.out) == (1, "")
    assert "--v2 or --v3" in result.err


def test_a_choice_wins_over_etcdctls_variable(vardctl, client, v2):
    assert vardctl("set --v2 /k two", ETCDCTL_API="3").status == 0
    assert vardctl("set /k three", ETCDCTL_API="3", VARDCTL_API="3").status == 0
    assert (v2.get("/k").node.value, client.get("/k").text) == ("two", "three")
    assert vardctl("member list", ETCDCTL_API="3").status == 0
    dump = vardctl("dump --v2 /k").out.encode()
    assert "--v2 or --v3" in vardctl("load -", dump, ETCDCTL_API="3").err


@pytest.mark.parametrize("key", ["", "/"])
def test_a_dump_of_everything_needs_a_choice_if_v3_has_keys(vardctl, client, tmp_path, key):
    assert vardctl(f"dump --source listing {key}").status == 0
    client.put("k", "v")
    result = vardctl(f"dump {key} -o {tmp_path}/all.json")
    assert result.status == 1
    assert "--v2 or --v3" in result.err
    assert not (tmp_path / "all.json").exists()
    assert vardctl(f"dump --v2 --source listing {key}").status == 0


# Values


def test_no_option_takes_an_empty_value_for_none(vardctl):
    for path, command in commands():
        for option, name in spellings(command):
            for given in (f"{name} ''", f"{name}="):
                if option.metavar != "VALUE":
                    result = vardctl(f"{path} {given}")
                    assert (result.status, f"{name} is empty" in result.err) == (1, True), path


@pytest.mark.parametrize("name", sorted(SUBCOMMANDS.keys() - {"dev", "gateway"}))
def test_no_command_of_vard_http_takes_an_empty_argument(name):
    for arguments in ([""], ["--name", ""], ["--name="]):
        result = run_vard_http([name, *arguments])
        assert (result.status, "is empty" in result.err) == (2, True)


def test_no_optional_argument_takes_an_empty_value_for_none(vardctl):
    optional = [
        path
        for path, command in commands()
        for each in command.params[:1]
        if isinstance(each, click.Argument) and not each.required and each.nargs == 1
    ]
    assert len(optional) >= 6
    for path in (*optional, "history purge --yes", "backup"):
        assert vardctl(f"{path} ''").status != 0, path


@pytest.mark.parametrize("line", ["set /k new --swap-with-value ''", "rm /k --with-value ''"])
def test_an_empty_value_is_a_condition(vardctl, client, v2, line):
    client.put("/k", "old")
    v2.set("/k", "old")
    assert "Compare failed" in vardctl(f"--v3 {line}").err
    assert vardctl(f"--v2 {line}").status == 1
    assert (client.get("/k").text, v2.get("/k").node.value) == ("old", "old")
    client.put("/k", "")
    assert vardctl(f"--v3 {line}").status == 0


def test_removing_all_keys_needs_a_confirmation(vardctl, client):
    client.put("k", "v")
    assert "--yes" in vardctl("rm --v3 --prefix ''").err
    assert client.get("k")
    assert vardctl("rm --v3 --prefix '' --yes").status == 0
    assert not client.get("k")


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_exec_watch_offers_every_value(server, client, v2, api):
    def put(value):
        return client.put("/k", value) if api == "--v3" else v2.set("/k", value).etcd_index

    report = "import os, sys; print(len(sys.stdin.read()), 'ETCD_WATCH_VALUE' in os.environ)"
    command = [sys.executable, "-m", "vard_http._vardctl", "-C", server.endpoint.client_url, api]
    command += ["exec-watch", f"--after-index={put('')}", "/k", "--", sys.executable, "-c", report]
    longest = (128 << 10) - len("ETCD_WATCH_VALUE=") - 1
    values = {"x" * 200_000: False, "a\0b": False, "x" * longest: True, "x" * (longest + 1): False}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        try:
            for value, is_in_variable in values.items():
                put(value)
                assert watch.stdout.readline() == f"{len(value)} {is_in_variable}\n"
        finally:
            watch.terminate()


@pytest.mark.ci
def test_reads_are_linearizable_unless_the_caller_asks_for_less():
    with embed.Cluster() as cluster:
        cut_off = cluster.followers[0]
        with Client(cut_off.endpoint) as two, v3.Client(cut_off.endpoint) as three:
            two.set("/k", "old")
            three.put("/k", "old")
        cut_off.partition()
        healthy = cluster.leader.endpoint
        with Client(healthy) as two, v3.Client(healthy) as three:
            two.set("/k", "new")
            three.put("/k", "new")
        with Client([cut_off.endpoint, healthy], timeout=1) as client:
            assert client.get("/k").node.value == "new"
        for client_class in (Client, v3.Client):
            failing = pytest.raises(ClusterUnavailable, match="quorum=False")
            with client_class(cut_off.endpoint, timeout=0.1) as client, failing:
                client.get("/k")
            with client_class(cut_off.endpoint) as client:
                assert "old" in repr(client.get("/k", quorum=False))

        def vardctl(line):
            return run_with_environment(shlex.split(f"--no-sync -C {cut_off.endpoint} {line}"), {})

        for api in ("--v2", "--v3"):
            for line in ("get /k", "ls /", "tree /", "find old"):
                assert "--no-quorum" in vardctl(f"--timeout 100ms {api} {line}").err, (api, line)
                assert vardctl(f"{api} {line} --no-quorum").status == 0, (api, line)
            assert vardctl(f"{api} get --quorum=false /k").out == "old\n"


# Which cluster


@pytest.fixture
def publish(monkeypatch, request):
    """Returns a function that serves an SRV record of example.test, with the target localhost."""

    def serve(service, port):
        records = {f"_{service}._tcp.example.test.": ("SRV", f"1 1 {port} localhost.")}
        serving = name_server(records)
        resolver = dns.resolver.Resolver(configure=False)
        resolver.port = serving.__enter__()
        request.addfinalizer(lambda: serving.__exit__(None, None, None))
        resolver.nameservers = ["127.0.0.1"]
        resolver.search = [dns.name.from_text("test")]
        monkeypatch.setattr(dns.resolver, "default_resolver", resolver)

    return serve


def test_discovery_has_no_fallback(server, vardctl, client, publish, monkeypatch, tmp_path):
    """ETCDCTL_ENDPOINTS names the server too, so any fallback would reach it."""
    publish("etcd-client", server.port)
    result = vardctl("--discovery-srv example.test put --v3 k v")
    assert (result.status, "--insecure-discovery" in result.err) == (1, True)
    assert not client.get("k")
    assert vardctl("--discovery-srv example.test --insecure-discovery put --v3 k v").status == 0
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", server.endpoint.client_url)
    monkeypatch.setenv("ETCDCTL_DISCOVERY_SRV", "example.test")
    with pytest.raises(ClientError, match="without TLS"):
        Client.from_env()
    assert "without TLS" in run_vard_http(["backup", f"{tmp_path}/backup"]).err
    flag = f"--endpoints {server.endpoint.client_url}"
    assert vardctl(f"{flag} get --v3 k", ETCDCTL_DISCOVERY_SRV="example.test").out == "v\n"


def test_discovery_uses_the_search_domains(server, vardctl, publish):
    publish("etcd-client", server.port)
    assert vardctl("--discovery-srv example --insecure-discovery put --v3 k v").status == 0


@pytest.mark.parametrize(("name", "status"), [("example.test", 0), ("localhost", 2)])
def test_a_discovered_member_needs_a_certificate_for_the_domain(publish, tmp_path, name, status):
    authority = Authority(tmp_path)
    with secure_server(*authority.client_flags(authority.issue("member", name))) as server:
        publish("etcd-client-ssl", server.tls_port)
        line = f"--discovery-srv example.test --cacert {authority.ca_file} put --v3 k v"
        result = run_with_environment(shlex.split(line), {})
        assert result.status == status
        assert not status or "not valid for 'example.test'" in result.err


def test_vard_http_backup_finds_its_cluster_as_vardctl_does(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))

    def keys_in_backup(*flags):
        assert run_vard_http(["backup", *flags, f"{tmp_path}/b"]).status == 0
        return json.loads(run_vard_http(["inspect", "--json", f"{tmp_path}/b"]).out)["keys"]

    with embed.Server() as empty, embed.Server() as filled, v3.Client(filled.endpoint) as client:
        client.put("k", "v")
        for line in (f"-C {filled.endpoint} context save filled", "context use filled"):
            run_with_environment(shlex.split(line), {"XDG_CONFIG_HOME": str(tmp_path)})
        assert keys_in_backup() == 1
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", empty.endpoint)
        assert keys_in_backup() == 0
        assert keys_in_backup("--context", "filled") == 1


# What fills v2


def test_du_sums_v2s_directories(vardctl, v2):
    for key, size in {"/a/big": 1000, "/a/b/c": 100, "/a/small": 1, "/z": 10}.items():
        v2.set(key, "x" * (size + 10 - len(key)))
    usage = json.loads(vardctl("du --v2 --json --limit 2").out)
    assert (usage["root"]["keys"], usage["root"]["bytes"]) == (4, 1151)
    directory, _ = usage["root"]["children"]
    assert [child["bytes"] for child in directory["children"]] == [1010, 110]
    assert directory["omitted"]["bytes"] == 11
    assert "/a/big" in vardctl("du --v2 /a").out
