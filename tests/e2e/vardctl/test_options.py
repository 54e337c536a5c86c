"""Tests of vardctl's global options, their environment variables, and flag parsing."""

import subprocess
import sys
from unittest import mock

import pytest

from tests.harness.clients.vardctl import run_with_environment
from vard_http._vardctl.main import vardctl
from vard_http._vardctl.session import DEFAULT_ENDPOINTS, Options, Session

pytestmark = pytest.mark.ci

ENDPOINT_VARIABLES = {
    name: f"http://{name}"
    for name in (
        *("VARDCTL_ENDPOINTS", "VARD_CLUSTER"),
        *("ETCDCTL_ENDPOINTS", "ETCDCTL_ENDPOINT", "ETCDCTL_PEERS"),
    )
}


def options(arguments: list[str], environ: dict[str, str]) -> Options:
    with mock.patch.dict("os.environ", environ, clear=True):
        return Options(**vardctl.make_context("vardctl", [*arguments, "help"]).params)


@pytest.mark.parametrize("flag", ["--endpoints", "--endpoint", "--peers", "-C"])
def test_endpoint_flags_override_all_variables(flag: str) -> None:
    assert options([flag, "http://flag:1"], ENDPOINT_VARIABLES).endpoints == "http://flag:1"


def test_endpoint_variables_apply_in_order_of_precedence() -> None:
    environ = dict(ENDPOINT_VARIABLES)
    for name in ENDPOINT_VARIABLES:
        assert options([], environ).endpoints == f"http://{name}"
        del environ[name]
    assert Session(options([], environ)).endpoints == tuple(DEFAULT_ENDPOINTS.split(","))


def test_endpoints_default_to_http() -> None:
    parsed = options(["--endpoints", "10.0.0.1:2379,10.0.0.2:2379"], {})
    assert Session(parsed).endpoints == ("http://10.0.0.1:2379", "http://10.0.0.2:2379")


def test_tls_options_make_https_the_default() -> None:
    parsed = options(["--endpoints", "a:1,http://b:2"], {"ETCDCTL_CACERT": "ca.pem"})
    assert Session(parsed).endpoints == ("https://a:1", "http://b:2")


@pytest.mark.parametrize(
    ("variable", "option", "value"),
    [
        ("USERNAME", "username", "root:pw"),
        ("CA_FILE", "ca_file", "ca.pem"),
        ("CERT_FILE", "cert_file", "cert.pem"),
        ("KEY_FILE", "key_file", "key.pem"),
        ("DISCOVERY_SRV", "discovery_srv", "example.org"),
        ("DISCOVERY_SRV_NAME", "discovery_srv_name", "blue"),
    ],
)
def test_flags_override_vardctl_variables_which_override_etcdctl_variables(
    variable: str, option: str, value: str
) -> None:
    environ = {f"VARDCTL_{variable}": value, f"ETCDCTL_{variable}": "other"}
    assert getattr(options([], environ), option) == value
    del environ[f"VARDCTL_{variable}"]
    assert getattr(options([], environ), option) == "other"
    flag = f"--{option.replace('_', '-')}"
    assert getattr(options([flag, "flag"], environ), option) == "flag"


def test_flags_are_parsed_after_a_boolean_flag_and_an_argument() -> None:
    """etcdctl differs: it ignores what follows `-p /`."""
    result = run_with_environment(["ls", "-p", "/", "-unknown=1"], {})
    assert "there is no such option: -unknown" in result.err
    assert run_with_environment(["ls", "-p", "/", "-r=x"], {}).out.startswith(
        'Incorrect Usage: invalid boolean value "x" for -r: parse error'
    )


def test_flag_without_a_value_is_rejected() -> None:
    """etcdctl differs: it uses a positional argument as the value."""
    result = run_with_environment(["set", "x", "5", "--ttl"], {})
    assert result.out.startswith("Incorrect Usage: flag needs an argument: -ttl")


def test_invalid_endpoint_is_rejected() -> None:
    result = run_with_environment(["--endpoints", "ftp://a:1", "get", "x"], {})
    assert (result.status, result.out) == (1, "")
    assert "ftp://a:1" in result.err


def test_get_does_not_import_slow_libraries() -> None:
    script = (
        "import sys; from vard_http._vardctl.main import main\n"
        "main(['--endpoints', 'http://127.0.0.1:1', 'get', 'x'])\n"
        "print(sorted({'aiohttp', 'dns', 'rich', 'yaml', 'uvloop'} & {*sys.modules}))"
    )
    result = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    assert result.stdout == "[]\n"


def test_debug_prints_the_member_list_request_too() -> None:
    result = run_with_environment(["--debug", "--endpoints", "http://127.0.0.1:1", "get", "x"], {})
    assert result.err.startswith("cURL Command: curl -X GET http://127.0.0.1:1/v2/members\n")
