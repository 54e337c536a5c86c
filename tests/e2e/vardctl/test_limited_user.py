"""A user who has only /shop/* can do its work in v2, or learns which right it lacks."""

import shlex

import pytest

from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.secure import Authority, secure_server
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
        for line in ("auth setup --grant shop=/shop/*", "user passwd --v2 shop"):
            assert vardctl(running, f"-u root:pw {line}").status == 0
        yield running


def vardctl(server, line):
    variables = {"ETCDCTL_ENDPOINTS": server.endpoint.client_url, "PATH": "/usr/bin:/bin"}
    return run_with_environment(shlex.split(line), variables, stdin=b"pw\n")


@pytest.mark.parametrize("directory", ["/shop", "/shop/"])
@pytest.mark.parametrize(
    "command", ["ls", "ls -r", "tree", "du", "find red --under", "watch -r --after-index 1"]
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
