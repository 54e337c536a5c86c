"""Checks that a security setting takes effect or ends the start."""

import itertools
from dataclasses import replace
from pathlib import Path

import pytest

from vard_http._config import Config, ConfigError, load
from vard_http._config.config_file import _setting_meant_by
from vard_http._config.model import client_tls_settings, peer_tls_settings

pytestmark = pytest.mark.usefixtures("parsing_only")


def load_file(directory: Path, text: str, *argv: str, **environ: str) -> Config:
    path = directory / "etcd.yaml"
    path.write_text(text)
    return load([f"--config-file={path}", *argv], environ)


def test_the_tls_version_in_a_variable_reaches_both_sides() -> None:
    config = load([], {"ETCD_TLS_MIN_VERSION": "TLS1.3"})
    assert client_tls_settings(config).min_version == "TLS1.3"
    assert peer_tls_settings(config).min_version == "TLS1.3"


@pytest.mark.parametrize(
    ("variable", "intended"),
    [
        ("ETCD_TLS_MIN_VERISON", "ETCD_TLS_MIN_VERSION"),
        ("ETCD_CLIENT_CERT_AUHT", "ETCD_CLIENT_CERT_AUTH"),
        ("VARD_KEY_FIEL", "VARD_KEY_FILE"),
        ("ETCD_client_cert_auth", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_PEER_CERT_ALLOWED_CNS", "ETCD_PEER_CERT_ALLOWED_CN"),
        ("ETCD_CA_FILE", "ETCD_TRUSTED_CA_FILE"),
    ],
)
def test_a_misspelt_variable_ends_the_start_unless_empty(variable: str, intended: str) -> None:
    with pytest.raises(ConfigError, match=rf"{variable} \(did you mean {intended}\?\)") as caught:
        load([], {variable: "hidden"})
    assert "hidden" not in str(caught.value)
    assert load([], {variable: ""}) == load([], {})


def test_variables_of_clients_do_not_end_the_start() -> None:
    names = ("CA_FILE", "CA_CERT_FILE", "CACERT", "CERT", "KEY", "TRUSTED_CA_FILE")
    assert load([], {f"ETCD_{name}": "f" for name in names}).trusted_ca_file == "f"


@pytest.mark.parametrize(
    "text",
    [
        "tls-min-verison: TLS1.3",
        "client_cert_auth: true",
        "host-whitelst: a",
        "ca-file: ca.pem",
        "peer-transport-security:\nallowed-cn: [a]",
        "client-transport-securty: {client-cert-auth: true}",
        "listener: {trusted-ca-file: ca.pem}",
        "peer-transport-security: {names: [a]}",
        "socket-options: {client-cert-auth: true}",
        "discovery-config: {client: {secure: {server-name: a}}}",
        "discovery-config: {client: {auth: {token: a}}}",
    ],
)
def test_an_unknown_key_ends_the_start(tmp_path: Path, text: str) -> None:
    with pytest.raises(ConfigError, match=r"unknown key .* no effect|belongs at the top level"):
        load_file(tmp_path, text)


def test_a_later_key_cannot_undo_a_setting(tmp_path: Path) -> None:
    section = "client-transport-security: {client-cert-auth: false, trusted-ca-file: ''}"
    with pytest.raises(ConfigError, match="client-cert-auth is set twice"):
        load_file(tmp_path, f"client-cert-auth: true\n{section}")
    assert load_file(tmp_path, f"trusted-ca-file: ca\n{section}").trusted_ca_file == "ca"


def test_a_repeated_section_adds_to_the_first(tmp_path: Path) -> None:
    text = "peer-transport-security: {allowed-cn: a}\npeer-transport-security: {cert-file: c}"
    config = load_file(tmp_path, text)
    assert (config.peer_cert_allowed_cn, config.peer_cert_file) == (("a",), "c")


def test_a_file_cannot_override_a_flag_or_variable(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="--client-cert-auth would have no effect"):
        load_file(tmp_path, "name: a", "--client-cert-auth")
    with pytest.raises(ConfigError, match="ETCD_TLS_MIN_VERSION would have no effect"):
        load_file(tmp_path, "name: a", ETCD_TLS_MIN_VERSION="TLS1.3")
    harmless = {"ETCD_TLS_MIN_VERSION": "TLS1.3", "ETCD_AUTO_TLS": "false", "ETCD_KEY_FILE": ""}
    assert load_file(tmp_path, "tls-min-version: TLS1.3", **harmless).tls_min_version == "TLS1.3"


def test_the_discovery_password_is_never_shown() -> None:
    assert "hidden" not in repr(load(["--discovery-user=u:hidden"], {}))


@pytest.mark.parametrize("values", [*itertools.product(["", "false", "true"], repeat=2)])
@pytest.mark.parametrize(
    "keys", [*itertools.permutations(["client-cert-auth", "peer-client-cert-auth"])]
)
def test_either_spelling_in_the_peer_section_requires_certificates(tmp_path, keys, values):
    lines = "".join(f"\n  {key}: {value}" for key, value in zip(keys, values, strict=True))
    config = load_file(tmp_path, f"peer-transport-security:{lines}")
    assert (config.peer_client_cert_auth, config.client_cert_auth) == ("true" in values, False)


@pytest.mark.parametrize(
    ("side", "entries", "flags"),
    [
        ("peer", "peer-cert-file: c, peer-key-file: k", "--peer-cert-file=c --peer-key-file=k"),
        ("peer", "ca-file: a, trusted-ca-file: ''", "--peer-trusted-ca-file=a"),
        ("peer", "cert-allowed-cn: a, crl-file: r", "--peer-cert-allowed-cn=a --peer-crl-file=r"),
        ("client", "crl-file: r", "--client-crl-file=r"),
        ("client", "tls-min-version: TLS1.3", "--tls-min-version=TLS1.3"),
    ],
)
def test_of_the_keys_that_etcd_ignores_only_security_takes_effect(tmp_path, side, entries, flags):
    config = load_file(tmp_path, f"{side}-transport-security: {{{entries}}}")
    assert "ignore" in config.warnings[0]
    assert replace(config, warnings=()) == replace(load(flags.split(), {}), warnings=())


@pytest.mark.parametrize("line", ["enable-v2: false", "listen-client-urls: https://127.0.0.1:2379"])
def test_a_wrong_indentation_opens_no_api_or_plain_port(tmp_path, line):
    with pytest.raises(ConfigError, match="belongs at the top level"):
        load_file(tmp_path, f"peer-transport-security:\n  auto-tls: true\n  {line}")


@pytest.mark.parametrize("name", ["crl-file", "cert-allowed-cn", "cert-allowed-hostname"])
def test_a_restriction_in_the_peer_section_applies_to_peers(name):
    assert _setting_meant_by(f"client-{name}", "peer-transport-security").name == f"peer-{name}"
