"""Acts as the application of docs/start/deploy.md, whose user has only the keys below /shop/."""

import json
import textwrap

import pytest

from tests.harness.clients.shell_guide import CHECKS, ShellGuide
from tests.harness.servers.deployment import MACHINES, Deployment, command_blocks
from vard_http.client import Client, v3


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """Yields a deployment whose shell has loaded the application's `env` file."""
    with Deployment(tmp_path_factory.mktemp("deployment")) as deployment:
        settings = deployment.create_site()
        for machine in MACHINES:
            deployment.configure(machine, settings)
            deployment.start(machine)
        deployment.wait_until_ready()
        for heading in ("Connect", "Enable authentication"):
            for block in command_blocks("start/deploy.md", heading):
                deployment.type(block)
        env = deployment.directory / "site/shop/env"
        env.write_text(deployment.localize(env.read_text(), 1))
        deployment.type(". site/shop/env\n")
        yield deployment


@pytest.fixture
def variables(shop, monkeypatch):
    lines = shop.type("env | grep ^ETCDCTL_").splitlines()
    variables = dict(line.split("=", 1) for line in lines)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    return variables


@pytest.mark.parametrize("check", CHECKS)
def test_curl(variables, tmp_path, check):
    check(ShellGuide(tmp_path, variables))


def test_etcdctl(shop):
    v2_commands = """
        . site/shop/env-v2
        etcdctl() { command etcdctl --no-sync "$@"; }
        etcdctl set /shop/etcdctl/k two
        etcdctl get /shop/etcdctl/k
        etcdctl ls /shop/etcdctl
        etcdctl watch --after-index 1 -r /shop/etcdctl
        etcdctl rm -r /shop/etcdctl
    """
    expected = ["two", "two", "/shop/etcdctl/k", "[set]", "/shop/etcdctl/k", "two"]
    assert shop.type(textwrap.dedent(v2_commands)).split() == expected
    listing = "vardctl set --v2 /shop/k v; . site/shop/env-v2; etcdctl ls /shop/"
    assert "/shop/" in shop.type(listing)
    v3_commands = """
        . site/shop/env
        etcdctl put /shop/e three 2>&1; etcdctl get /shop/e; etcdctl lock /shop/l echo held
    """
    assert shop.type(textwrap.dedent(v3_commands)).split() == ["OK", "/shop/e", "three", "held"]


def test_vardctl_does_not_guess_the_api(shop):
    assert "--v2 or --v3" in shop.type("! vardctl lock nightly -- true 2>&1")


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_vardctl(shop, api):
    def vardctl(line):
        return shop.type(f"vardctl {api} {line}")

    index = json.loads(vardctl("--json set /shop/ctl one"))["node"]["modified_index"]
    vardctl("set --swap-with-value one /shop/ctl two")
    assert vardctl("get /shop/ctl") == "two\n"
    assert vardctl(f"watch -r --after-index {index} /shop/").endswith("] /shop/ctl\ntwo\n")
    for line in ("ls", "tree", "dump", "du", "find two --under"):
        assert "ctl" in vardctl(f"{line} /shop/"), line
    assert "one" in vardctl("history /shop/ctl")
    vardctl(f"undo --yes /shop/ctl@{index}")
    assert vardctl("get /shop/ctl") == "one\n"
    key = vardctl("lock --prefix /shop/locks job -- printenv VARD_LOCK_KEY")
    assert key.startswith("/shop/locks/job/")
    vardctl("lock /shop/job -- true")
    vardctl("rm /shop/ctl")


@pytest.mark.parametrize("client_class", [Client, v3.Client], ids=["v2", "v3"])
@pytest.mark.parametrize("directory", ["/shop/", "/shop"])
def test_the_client(variables, client_class, directory):
    with client_class.from_env(timeout=30) as client, client.mirror(directory) as mirror:
        with client.keep("/shop/kept", "here", ttl=30):
            while mirror.get("kept") != "here":
                mirror.wait()
        with client.lock("job", ttl=30, prefix="/shop/locks") as lock:
            assert lock.held
        assert not lock.lost.is_set()
        with client.election("chief", ttl=30, prefix="/shop/elections") as election:
            election.campaign("me")
            assert election.leader().value == "me"


def test_the_v2_client_lists_and_watches_its_directory(variables):
    with Client.from_env(timeout=30) as client, client.watch("/shop/", recursive=True) as events:
        client.set("/shop/watched", "v")
        assert next(events).node.key == "/shop/watched"
        assert "/shop/watched" in [node.key for node in client.get("/shop/").node.nodes]
