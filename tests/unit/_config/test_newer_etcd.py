"""The settings of etcd 3.5 to 3.7, and the start-up files that use them."""

import shlex
from pathlib import Path

import pytest

from vard_http._config import ConfigError, InformationRequested, load
from vard_http._config.table import ETCD_SETTINGS, FEATURE_GATES

DISCOVERY = "--discovery-token=t --discovery-endpoints"


def test_both_generations_of_kubeadms_flags_mean_the_same() -> None:
    old = (
        "--experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s"
    )
    new = "--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s"
    config = load(new.split(), {})
    assert config == load(old.split(), {}) == load([*old.split(), *new.split()], {})
    assert (config.watch_progress_notify_interval, config.warnings) == (5 * 10**9, ())


@pytest.mark.parametrize("name", [name for name, one in ETCD_SETTINGS.items() if one.old_name])
def test_an_old_name_works_as_a_variable(name: str) -> None:
    setting = ETCD_SETTINGS[name]
    value = {"false": "true", "map": "array"}.get(setting.default, f"7{setting.default}")
    variable = f"ETCD_EXPERIMENTAL_{setting.variable_suffix}"
    config = load([], {variable: value})
    if setting.no_effect:
        assert config.warnings == (f"{variable} has no effect: {setting.no_effect}",)
    else:
        assert getattr(config, setting.field_name) == setting.kind.parse(value)


def test_all_gates_are_accepted_and_those_without_effect_warn() -> None:
    config = load([], {"ETCD_FEATURE_GATES": ", ".join(f"{gate}=true" for gate in FEATURE_GATES)})
    assert config.enable_lease_checkpoint_persist
    assert sorted(warning.split()[0] for warning in config.warnings) == sorted(
        gate for gate, setting in FEATURE_GATES.items() if setting.no_effect
    )
    assert not load(["--feature-gates=CompactHashCheck=false"], {}).compact_hash_check_enabled


def test_repeated_gate_flags_add_up() -> None:
    flags = ["--feature-gates=LeaseCheckpoint=true", "--feature-gates=InitialCorruptCheck=false"]
    config = load(flags, {})
    assert (config.enable_lease_checkpoint, config.initial_corrupt_check) == (True, False)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--feature-gates=Nothing=true", "unrecognized feature gate: Nothing"),
        ("--feature-gates=LeaseCheckpoint", "missing bool value for LeaseCheckpoint"),
        ("--feature-gates=LeaseCheckpoint=yes", "invalid value of LeaseCheckpoint=yes"),
        ("--feature-gates=LeaseCheckpointPersist=true", "requires enabling feature gate Lease"),
        (
            "--feature-gates=LeaseCheckpoint=false --experimental-enable-lease-checkpoint",
            "cannot specify both flags: --experimental-enable-lease-checkpoint=true and",
        ),
        (
            "--corrupt-check-time=1s --experimental-corrupt-check-time=2s",
            "cannot set --experimental-corrupt-check-time and --corrupt-check-time at the same",
        ),
        ("--tls-min-version=TLS1.1", 'unexpected TLS version "TLS1.1"'),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            "--tls-min-version=TLS1.3 --cipher-suites=TLS_AES_128_GCM_SHA256",
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        ("--peer-client-cert-file=c", "ClientKeyFile and ClientCertFile must both be present"),
        ("--peer-cert-allowed-cn=a,", "an item is empty"),
        (
            "--listen-peer-urls=https://127.0.0.1:1 --peer-auto-tls --peer-cert-allowed-cn=a",
            "--peer-auto-tls does not verify certificates",
        ),
        ("--bcrypt-cost=32", "bcrypt-cost takes a whole number from 4 to 31"),
        ("--discovery-token=t", "both --discovery-token and --discovery-endpoints must be set"),
        (f"{DISCOVERY}=a:1 --discovery-srv=a", '"discovery-endpoints" or "discovery-srv"'),
        (f"{DISCOVERY}=a", 'does not have the form "host:port"'),
        (f"{DISCOVERY}=http://a:1 --discovery-cacert=ca", "http://a:1 is plain"),
        (f"{DISCOVERY}=a:1 --discovery-password=p", "requires --discovery-user"),
        ("--log-format=xml", "unknown log format: xml"),
        ("--enable-log-rotation", "--log-outputs requires a single file path"),
        ("--enable-log-rotation --log-outputs=a,b", "--log-outputs requires a single file path"),
        (
            "--enable-log-rotation --log-rotation-config-json={",
            "improperly formatted log rotation config",
        ),
        (
            """--enable-log-rotation --log-rotation-config-json='{"maxsize":true}' """,
            "invalid log rotation config",
        ),
        ("--listen-client-http-urls=http://a:1", "expected IP in URL for binding"),
        ("--compaction-sleep-interval=5", "takes a duration"),
        ("--v2-deprecation=soon", "v2-deprecation takes not-yet"),
        ("--max-concurrent-streams=4294967296", "value out of range"),
        ("--backup-interval=0", "--backup-interval must be >0"),
    ],
)
def test_an_invalid_setting_ends_the_start(line: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(shlex.split(line), {})
    assert message in str(caught.value)


@pytest.mark.parametrize("url", ["unix:///run/etcd.sock", "unix:/run/etcd.sock"])
def test_a_client_url_may_be_the_path_of_a_socket(url: str) -> None:
    config = load([f"--listen-client-urls={url}", f"--advertise-client-urls={url}"], {})
    assert config.listen_client_urls == config.advertise_client_urls == ("unix:///run/etcd.sock",)


def test_empty_and_foreign_variables_give_no_warnings(tmp_path: Path) -> None:
    foreign = shlex.split("""
        ON_K8S CONF_FILE BASE_DIR ROOT_PASSWORD DAEMON_USER START_FROM_SNAPSHOT CLUSTER_DOMAIN
        SERVICE_HOST SERVICE_PORT_CLIENT PORT PORT_2379_TCP_ADDR HEADLESS_SERVICE_PORT
    """)
    environ = {f"ETCD_{name}": "x" for name in foreign}
    environ |= {"ETCD_UNHEARD_OF": "", "ETCD_WAL_DIR": "", "ETCD_AUTH_TOKEN": ""}
    assert load([], environ) == load([], {})
    (tmp_path / "empty.yaml").touch()
    assert load([f"--config-file={tmp_path}/empty.yaml"], environ) == load([], {})


def version_lines(*argv: str, **environ: str) -> list[str]:
    with pytest.raises(InformationRequested) as caught:
        load(["--version", *argv], environ)
    return caught.value.text.splitlines()


def test_version_reports_the_claim_from_any_source(tmp_path: Path) -> None:
    (tmp_path / "etcd.yaml").write_text("claim-version: 3.7.1")
    assert "etcd Version: 3.4.23" in version_lines()
    assert "etcd Version: 3.4.23" in version_lines("--config-file=/nowhere")
    assert "etcd Version: 3.5.24" in version_lines("--claim-version=3.5.24")
    assert "etcd Version: 3.6.5" in version_lines(ETCD_CLAIM_VERSION="3.6.5")
    assert "etcd Version: 3.7.1" in version_lines(f"--config-file={tmp_path}/etcd.yaml")


@pytest.mark.parametrize("name", ["auto-compaction-mode", "auto-compaction-retention", "log-level"])
def test_a_flag_that_a_template_left_empty_has_its_default(name):
    assert load([f"--{name}="], {}) == load([], {})


@pytest.mark.parametrize(
    "name", ["log-rotation-config-json", "raft-read-timeout", "v2-deprecation"]
)
def test_an_invalid_value_that_nothing_uses_gives_a_warning(tmp_path, name):
    (tmp_path / "file").write_text(f"{name}: x\nlog-outputs: []")
    (warning,) = load([f"--config-file={tmp_path}/file"], {}).warnings
    assert f"{name} is invalid, but not used" in warning
