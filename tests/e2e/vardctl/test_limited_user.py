"""A user who has only /shop/* can do its work in v2, or learns which right it lacks."""

import shlex

import pytest

from tests.harness.clients.reports import b64
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import start_server
from tests.harness.servers.secure import Authority, secure_server
from vard_http._backup.subtree import decode
from vard_http.client import Client

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def server(authority):
    flags = [*authority.client_flags(authority.issue("member")), "--bcrypt-cost=4"]
    flags += ["--client-cert-auth", f"--trusted-ca-file={authority.ca_file}"]
    with secure_server(*flags) as running:
        with Client(running.endpoint.client_url) as client:
            client.set("/shop/colour", "red")
            client.set("/shopping/list", "secret")
            client.set("/vault/open/_name", "secret")
        for line in (
            "auth setup --grant shop=/shop/* --grant shop=/vault/*",
            "user passwd --v2 shop",
        ):
            assert vardctl(running, f"-u root:pw {line}").status == 0
        yield running


def vardctl(server, line):
    variables = {"ETCDCTL_ENDPOINTS": server.endpoint.client_url, "PATH": "/usr/bin:/bin"}
    return run_with_environment(shlex.split(line), variables, stdin=b"pw\n")


@pytest.mark.parametrize("directory", ["/shop", "/shop/"])
@pytest.mark.parametrize(
    "command",
    [
        "ls",
        "ls -r",
        "tree",
        "du",
        "dump",
        "history -r",
        "find red --under",
        "watch -r --after-index 1",
    ],
)
def test_its_directory_can_be_read_under_either_name(server, command, directory):
    result = vardctl(server, f"-u shop:pw --v2 {command} {directory}")
    assert (result.status, "colour" in result.out) == (0, True), result.err


@pytest.mark.parametrize(
    ("line", "denial"),
    [
        ("get /shopping/list", "may not read /shopping/list,"),
        ("ls", "may not read /,"),
        ("tree /shopping", "may not read /shopping and all below it,"),
        ("dump /shopping", "may not read /shopping and all below it,"),
        ("history /shopping/list", "may not read /shopping/list,"),
        ("diff /shopping@1", "may not read /shopping and all below it,"),
        ("watch /shopping/list", "may not read /shopping/list,"),
        ("set '/other key' v", "may not write /other key,"),
        ("rm -r /shop", "may not write /shop and all below it,"),
        ("lock job -- true", "may not write /_locks/job/"),
    ],
)
def test_a_refusal_names_the_user_the_key_and_the_right(server, line, denial):
    result = vardctl(server, f"-u shop:pw --v2 {line}")
    assert (result.status, f"the user shop {denial}" in result.err) == (4, True), result.err


def test_a_refusal_names_the_user_of_a_certificate_or_says_that_there_is_none(server, authority):
    pair = authority.issue("shop")
    tls = f"--cacert {authority.ca_file} --cert {pair.cert_file} --key {pair.key_file}"
    result = vardctl(server, f"--endpoints https://127.0.0.1:{server.tls_port} {tls} --v2 get /k")
    assert "the user shop may not read /k," in result.err
    assert "a client without a user may not read /k\n" in vardctl(server, "--v2 get /k").err


def test_a_lock_below_its_directory_is_the_one_that_root_takes(server):
    for user in ("shop", "root"):
        with Client(server.endpoint.client_url, username=user, password="pw") as client:
            with client.lock("/shop/job", ttl=60):
                waiter = vardctl(server, "-u shop:pw --v2 lock --timeout 0.1 /shop/job -- true")
                assert waiter.status == 124
            with client.election("/shop/chief", ttl=60) as election:
                assert election.campaign(user)
    assert vardctl(server, "-u shop:pw --v2 lock /shop/job -- true").status == 0


def test_the_advice_for_a_denied_lock_works(server):
    assert "--prefix" in vardctl(server, "-u shop:pw --v2 lock job -- true").err
    assert vardctl(server, "-u shop:pw --v2 lock --prefix /shop/locks job -- true").status == 0


def test_a_dump_does_not_reveal_or_drop_hidden_nodes(server):
    refused = vardctl(server, "-u shop:pw --v2 dump /vault")
    assert (refused.status, refused.out) == (1, "")
    assert "there are hidden nodes" in refused.err
    assert "secret" in vardctl(server, "-u shop:pw --v2 dump /vault/open/_name").out
    assert "secret" in vardctl(server, "-u root:pw --v2 dump /vault").out


@pytest.mark.parametrize("login", ["shop:pw", "shop:wrong", ""])
@pytest.mark.parametrize(
    "query",
    [
        *(f"v2-subtree={key}" for key in ("", "/", "/shopping", "/vault", "/shop/../shopping")),
        *("", "log=true", "v2-subtree=/shop&log=true", "v2-subtree=%zz"),
    ],
)
def test_the_backup_endpoint_gives_it_no_other_keys(server, login, query):
    headers = {"Authorization": f"Basic {b64(login)}"} if login else {}
    with server.connect() as connection:
        response = connection.request("GET", f"/vard/backup?{query}", headers)
    if response.status == 200:
        assert login == "shop:pw"
        assert all(
            f"{path.decode()}/".startswith("/shop/") for path, *_ in decode(response.body)[0]
        )
    else:
        assert response.status in (401, 403)


def test_no_subtree_is_served_to_a_user_while_v2_is_off():
    with start_server("vard", ["--bcrypt-cost=4", "--enable-v2=false"]) as server:
        assert vardctl(server, "user add --v3 root:pw").status == 0
        with server.connect() as connection:
            assert connection.request("GET", "/vard/backup?v2-subtree=/").status == 401
