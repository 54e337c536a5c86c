"""Checks that every setting for data or protection has an effect or ends the start."""

import pytest

from vard_http._config import ConfigError, load
from vard_http._config.listeners import CLIENT_LISTEN_FLAGS
from vard_http._config.table import ETCD_SETTINGS

CRITICAL = [name for name, setting in ETCD_SETTINGS.items() if setting.critical]
SAMPLES = ("true", "false", "7", "7s", "TLS1.3", "https://10.0.0.7:7", "tcp://10.0.0.7:7", "v3:/a")
SAMPLES += (
    "a=http://a:7",
    "existing",
    "revision",
    "exit",
    "gone",
    "on",
    "v2",
    "TLS_AES_128_GCM_SHA256",
)

TLS_TUNING = (
    *("cipher-suites", "tls-min-version", "tls-max-version", "self-signed-cert-validity"),
    *("client-cert-file", "client-key-file", "peer-client-cert-file", "peer-client-key-file"),
    *("peer-skip-client-san-verification", "cors", "host-whitelist"),
)
"""These promise no TLS on a listener. etcd's sample file has the first four beside plain URLs."""

CERTIFICATES = ["--cert-file=c", "--key-file=k", "--advertise-client-urls=https://a:1"]
PEER_CERTIFICATES = ["--peer-cert-file=c", "--peer-key-file=k", "--peer-trusted-ca-file=ca"]


def other_value(name):
    """Returns a valid value of a setting that is not its default."""
    setting = ETCD_SETTINGS[name]
    for text in SAMPLES:
        try:
            if setting.kind.parse(text) != setting.kind.parse(setting.default):
                return text
        except ValueError:
            continue
    raise AssertionError(f"add a value of {name} to SAMPLES")


@pytest.fixture
def with_file(tmp_path):
    def with_file(text, *flags, **variables):
        (tmp_path / "file").write_text(text)
        return load([f"--config-file={tmp_path / 'file'}", *flags], variables)

    return with_file


@pytest.mark.parametrize("name", CRITICAL)
def test_no_way_of_losing_a_critical_setting_is_silent(name, with_file):
    value = other_value(name)
    variable = f"ETCD_{ETCD_SETTINGS[name].variable_suffix}"
    misspelt = name.replace("-", "_") if "-" in name else f"{name}s"
    slips = [
        lambda: with_file("", f"--{name}={value}"),
        lambda: with_file("", **{variable: value}),
        lambda: with_file(f"{misspelt}: {value}"),
        lambda: with_file(f"socket-options:\n  {name}: {value}"),
        lambda: load([], {f"{variable}_": value}),
    ]
    for slip in slips:
        with pytest.raises(ConfigError, match=r"would have no effect|belongs at the top level"):
            slip()


@pytest.mark.parametrize(
    "flag", ["-dbpath=/d", "-port=1", "--feature-gates=InitialCorruptCheck=false"]
)
def test_a_file_does_not_override_another_spelling(flag, with_file):
    with pytest.raises(ConfigError, match="would have no effect"):
        with_file("", flag)


@pytest.mark.parametrize(
    "name",
    [
        name
        for name in CRITICAL
        if ETCD_SETTINGS[name].group == "Security" and name not in TLS_TUNING
    ],
)
def test_a_tls_setting_needs_a_tls_listener(name):
    with pytest.raises(ConfigError, match=rf"--{name} would have no effect, .* use https there"):
        load([f"--{name}={other_value(name)}"], {})


@pytest.mark.parametrize("restriction", ["--client-cert-auth", "--trusted-ca-file=ca"])
@pytest.mark.parametrize("name", [each for each in CLIENT_LISTEN_FLAGS if "metrics" not in each])
def test_only_a_local_listener_may_bypass_client_certificates(name, restriction):
    def load_with(host):
        urls = {"listen-client-urls": ["https://0.0.0.0:1"]}
        urls.setdefault(name, []).append(f"{'tcp' if 'vard' in name else 'http'}://{host}:2")
        flags = [f"--{flag}={','.join(each)}" for flag, each in urls.items()]
        load([*flags, *CERTIFICATES, restriction, "--listen-metrics-urls=http://0.0.0.0:3"], {})

    for host in ("127.0.0.1", "localhost", "[::1]"):
        load_with(host)
    for host in ("0.0.0.0", "10.0.0.1", "[::]"):
        with pytest.raises(ConfigError, match="admits other machines without a certificate"):
            load_with(host)


def test_peers_can_move_to_tls_before_they_require_certificates():
    flags = ["--listen-peer-urls=http://0.0.0.0:1,https://0.0.0.0:2", *PEER_CERTIFICATES]
    load(flags, {})
    with pytest.raises(ConfigError, match="admits other machines without a certificate"):
        load([*flags, "--peer-client-cert-auth"], {})


@pytest.mark.parametrize("name", ["crl-file", "cert-allowed-cn", "cert-allowed-hostname"])
def test_a_restriction_of_certificates_needs_a_ca(name):
    flags = ["--listen-client-urls=https://0.0.0.0:1", *CERTIFICATES, f"--client-{name}=a"]
    with pytest.raises(ConfigError, match="set --trusted-ca-file"):
        load(flags, {})
    load([*flags, "--trusted-ca-file=ca"], {})


def test_a_proxy_and_a_gateway_use_certificates_upstream():
    load(["--proxy=on", *CERTIFICATES, "--trusted-ca-file=ca", *PEER_CERTIFICATES], {})
    load(PEER_CERTIFICATES, {}, gateway=True)
    with pytest.raises(ConfigError, match="--cert-file would have no effect"):
        load(CERTIFICATES, {}, gateway=True)


@pytest.mark.parametrize(
    "line",
    [
        "--wal-dir=/wal",
        "--experimental-enable-v2v3=/v2",
        "--v2-deprecation=gone",
        "--config=etcd.yaml",
        "--backup-dir=/b --proxy=on",
        "--client-cert-auth --proxy=on",
        "--data-dir=",
        "--config-file=",
    ],
)
def test_other_settings_without_an_effect_end_the_start(line):
    with pytest.raises(ConfigError, match=f"{line.split()[0].partition('=')[0]} (would|is empty)"):
        load(line.split(), {})


def test_a_file_overrides_the_variables_of_debians_unit(with_file):
    unit = {"ETCD_NAME": "host", "ETCD_DATA_DIR": "/var/lib/etcd/default"}
    assert with_file("data-dir: /d", **unit).data_dir == "/d"
    with pytest.raises(ConfigError, match=r"with this file, the data is in a\.vard"):
        with_file("name: a", **unit)


def test_a_file_may_spell_the_same_directory_differently(with_file):
    assert with_file("data-dir: /d/", "--data-dir=/d").data_dir == "/d/"


def test_the_keys_of_etcds_sample_file_are_accepted(with_file):
    section = "{cert-file: , key-file: , ca-file: , client-cert-auth: false, auto-tls: false}"
    text = f"""
        data-dir:
        wal-dir:
        cors:
        discovery:
        initial-cluster:
        log-package-levels:
        max-wals: 5
        enable-pprof: true
        proxy: 'off'
        client-transport-security: {section}
        peer-transport-security: {section}
        peer-transport-security: {{peer-client-cert-auth: false}}
        self-signed-cert-validity: 1
        cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
        tls-max-version: TLS1.3
    """
    assert with_file(text).data_dir == "default.vard"
