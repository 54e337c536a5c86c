"""Checks that a YAML file acts like flags and overrides them (v2 contract 16.1)."""

import json
import shlex
from pathlib import Path

import pytest
import yaml

from tests.harness.paths import ROOT
from vard_http._config import Config, ConfigError, check_bootstrap, load

EXAMPLE = ROOT / "config" / "vard-http.example.yaml"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "node.yaml"


def load_file(path: Path, text: str) -> Config:
    path.write_text(text)
    return load([f"--config-file={path}"], {})


def load_error(path: Path, text: str) -> ConfigError:
    with pytest.raises(ConfigError) as caught:
        load_file(path, text)
    assert caught.value.exit_code == 1
    assert caught.value.usage == ""
    return caught.value


@pytest.mark.usefixtures("parsing_only")
def test_file_is_equivalent_to_flags(path: Path) -> None:
    config = load_file(
        path,
        """
        name: n1
        data-dir: /d
        heartbeat-interval: 50
        pre-vote: false
        listen-client-urls: http://10.0.0.1:2379,http://127.0.0.1:2379
        advertise-client-urls: http://10.0.0.1:2379
        initial-advertise-peer-urls: http://10.0.0.1:2380
        initial-cluster: n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380
        cors: http://a:80,http://b:80
        host-whitelist: a,b
        logger: zap
        log-outputs: [stderr, /tmp/log]
        client-transport-security:
          cert-file: c.pem
          key-file: k.pem
          client-cert-auth: true
        peer-transport-security: {trusted-ca-file: ca.pem, auto-tls: true}
        """,
    )
    flags = shlex.split("""
        --name=n1 --data-dir=/d --heartbeat-interval=50 --pre-vote=false
        --listen-client-urls=http://10.0.0.1:2379,http://127.0.0.1:2379
        --advertise-client-urls=http://10.0.0.1:2379
        --initial-advertise-peer-urls=http://10.0.0.1:2380
        --initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380
        --cors=http://a:80,http://b:80 --host-whitelist=a,b --logger=zap
        --log-outputs=stderr,/tmp/log --cert-file=c.pem --key-file=k.pem --client-cert-auth
        --peer-trusted-ca-file=ca.pem --peer-auto-tls
    """)
    assert config == load(flags, {})


def test_example_file_configures_one_of_three_members() -> None:
    config = load(["--config-file", str(EXAMPLE)], {})
    assert config.name == "node1"
    assert list(config.initial_cluster) == ["node1", "node2", "node3"]
    assert config.warnings == ()
    check_bootstrap(config)


def test_default_cluster_uses_the_member_name(path: Path) -> None:
    config = load_file(path, "name: n2\ninitial-advertise-peer-urls: http://127.0.0.1:1\n")
    assert dict(config.initial_cluster) == {"n2": ("http://127.0.0.1:1",)}


def test_listen_urls_in_a_file_need_no_advertised_urls(path: Path) -> None:
    config = load_file(path, "listen-client-urls: http://127.0.0.1:2379\n")
    assert config.advertise_client_urls == ("http://localhost:2379",)


@pytest.mark.parametrize("text", ["", "# nothing\n", "name:\ncors: ''\nlisten-peer-urls: ''\n"])
def test_empty_values_select_the_defaults(path: Path, text: str) -> None:
    assert load_file(path, text) == load([], {})


def test_keys_are_case_insensitive(path: Path) -> None:
    assert load_file(path, "Name: a\n").name == "a"


def test_flags_and_variables_are_ignored_with_a_warning(path: Path) -> None:
    path.write_text("heartbeat-interval: 10\n")
    config = load(["--name=a", f"--config-file={path}"], {"ETCD_NAME": "b", "VARD_DEBUG": "x"})
    assert config.name == "default"
    (warning,) = config.warnings
    assert warning == (
        f"the configuration file {path} is used: all other command line flags and environment"
        " variables are ignored, here --name, ETCD_NAME, VARD_DEBUG"
    )


@pytest.mark.parametrize("variable", ["ETCD_CONFIG_FILE", "VARD_CONFIG_FILE"])
def test_variable_may_name_the_file(path: Path, variable: str) -> None:
    path.write_text("name: a\n")
    assert load([], {variable: str(path)}).name == "a"


def test_config_file_flag_overrides_the_variable(path: Path) -> None:
    path.write_text("name: a\n")
    assert load([f"--config-file={path}"], {"ETCD_CONFIG_FILE": "/nowhere"}).name == "a"


def test_missing_file_error_names_its_source(tmp_path: Path) -> None:
    missing = tmp_path / "none.yaml"
    with pytest.raises(ConfigError) as caught:
        load([], {"ETCD_CONFIG_FILE": str(missing)})
    assert str(caught.value) == (
        f"error verifying flags, open {missing}: no such file or directory"
        " (ETCD_CONFIG_FILE names the file). See 'vard-http --help'."
    )
    assert caught.value.exit_code == 1


def test_an_unknown_key_is_rejected_with_a_suggestion(path: Path) -> None:
    error = load_error(path, "name: a\ndata-dri: /d\n")
    assert f"{path}: unknown key data-dri (did you mean data-dir?)" in str(error)


@pytest.mark.usefixtures("parsing_only")
def test_tls_settings_work_outside_their_sections(path: Path) -> None:
    config = load_file(path, "peer-crl-file: crl.pem\ncert-file: c.pem\nkey-file: k.pem\n")
    assert (config.peer_crl_file, config.cert_file, config.key_file) == (
        "crl.pem",
        "c.pem",
        "k.pem",
    )


def test_unknown_tls_key_is_rejected_unless_empty(path: Path) -> None:
    assert load_file(path, "client-transport-security:\n  ca-file: ''\n") == load([], {})
    error = load_error(path, "client-transport-security:\n  cert-fiel: c.pem\n")
    assert f"{path}: client-transport-security: unknown key cert-fiel" in str(error)


def test_durations_are_nanoseconds_or_strings(path: Path) -> None:
    for text in ("5s", "5000000000"):
        config = load_file(path, f"grpc-keepalive-min-time: {text}\n")
        assert config.grpc_keepalive_min_time == 5 * 10**9


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("heartbeat-interval: abc\n", ": heartbeat-interval: expected a number, not str"),
        ('heartbeat-interval: "100"\n', ": heartbeat-interval: expected a number, not str"),
        ("heartbeat-interval: 1.5\n", ": heartbeat-interval: expected a number, not float"),
        ("heartbeat-interval: -1\n", ": heartbeat-interval: parse error"),
        ("heartbeat-interval: yes\n", ": heartbeat-interval: expected a number, not bool"),
        ('enable-v2: ""\n', ": enable-v2: expected true or false, not str"),
        ('enable-v2: "true"\n', ": enable-v2: expected true or false, not str"),
        ("name: false\n", ": name: expected a string, not bool; quote it to make it a string"),
        ("name: a\n---\nname: b\n", ": expected one YAML document"),
        ('name: "a\\0"\n', ": name: the value has a NUL character"),
        ("name:\xa0a\ndebug: y\n", ": error converting YAML: line 2: mapping values are not"),
        ("socket-options:\n\treuse-port: true\n", ": error converting YAML: line 2: "),
        ("proxy: maybe\n", ": proxy: invalid value (proxy takes off, readonly or on)"),
        ("listen-peer-urls: foo\n", ": listen-peer-urls: URL scheme must be http"),
        ("log-outputs: [[a]]\n", ": log-outputs: expected a string or a list of strings, not list"),
        ("election-timeout: 200\n", ': election-timeout is "200"; election-timeout takes'),
        (
            "client-transport-security: 4\n",
            ": client-transport-security: expected a mapping",
        ),
        ("- a\n", ": expected a mapping"),
        ("name: [\n", ": error converting YAML: "),
        ("name: " + "[" * 3000 + "]" * 3000, ": error converting YAML: "),
        ("snapshot-count: 0x" + "f" * 6000, ": snapshot-count: expected a number, not str"),
        ("snapshot-count: " + "9" * 6000, ": snapshot-count: expected a number, not float"),
        ("name: [[0x" + "f" * 6000 + "]]", ": name: expected a string, not list"),
    ],
)
def test_invalid_value_error_names_the_key(path: Path, text: str, expected: str) -> None:
    error = load_error(path, text)
    assert f"{path}{expected}" in str(error)
    assert str(error).startswith("error verifying flags, ")


PLAIN_FILE = "name: é\nquota-backend-bytes: 8589934592\npre-vote: false\nhost-whitelist: a,b\n"
JSON_FILE = json.dumps(yaml.safe_load(PLAIN_FILE), indent="\t")
SPELLINGS = {
    "tab after a colon": PLAIN_FILE.replace(": ", ":\t").encode(),
    "tab before a comment": PLAIN_FILE.replace("\n", "\t# why\n").encode(),
    "JSON indented with tabs": JSON_FILE.encode(),
    "CRLF": PLAIN_FILE.replace("\n", "\r\n").encode(),
    "byte order mark": PLAIN_FILE.encode("utf-8-sig"),
    "UTF-16": PLAIN_FILE.encode("utf-16"),
    "document markers": f"---\n{PLAIN_FILE}---\n# nothing\n".encode(),
    "Helm's float": PLAIN_FILE.replace("8589934592", "8.589934592e+09").encode(),
    "exponent without a dot": PLAIN_FILE.replace("8589934592", "8589934592e0").encode(),
    "octal": PLAIN_FILE.replace("8589934592", "0o100_000_000_000").encode(),
    "short boolean": PLAIN_FILE.replace("false", "n").encode(),
    "list": PLAIN_FILE.replace("a,b", "\n- b\n- a").encode(),
    "merge key": f"<<: {{name: other, pre-vote: true}}\n{PLAIN_FILE}".encode(),
    "binary": PLAIN_FILE.replace("é", "!!binary w6k=").encode(),
    "Ansible's tag": PLAIN_FILE.replace("é", "!!python/unicode 'é'").encode(),
    "tags": PLAIN_FILE.replace("é", "!!str é").replace("false", "!!bool 'false'").encode(),
}


@pytest.mark.parametrize("spelling", SPELLINGS)
def test_spellings_of_one_file_give_the_same_config(path: Path, spelling: str) -> None:
    path.write_bytes(SPELLINGS[spelling])
    flags = ["--name=é", "--quota-backend-bytes=8589934592", "--pre-vote=0", "--host-whitelist=a,b"]
    assert load([f"--config-file={path}"], {}) == load(flags, {})


@pytest.mark.parametrize("text", ["007", "1.10", "2026-01-31", "10:30", "off", "n", "="])
def test_an_unquoted_string_is_taken_as_written(path: Path, text: str) -> None:
    assert load_file(path, f"initial-cluster-token: {text}\n").initial_cluster_token == text


@pytest.mark.parametrize("second", ["name: b", "<<: {name: b}"])
def test_a_repeated_key_gives_a_warning(path: Path, second: str) -> None:
    config = load_file(path, f"name: a\n{second}\n")
    assert config.name == "b"
    assert config.warnings == (
        f"{path}: name: name is set twice, to different values; the last one is used",
    )


@pytest.mark.usefixtures("parsing_only")
def test_the_sections_of_etcd_3_6_are_equivalent_to_flags(path: Path) -> None:
    config = load_file(
        path,
        """
        feature-gates: LeaseCheckpoint=true
        client-transport-security: &tls {client-cert-file: c, client-key-file: k, allowed-cn: [a]}
        peer-transport-security: {<<: *tls, allowed-cn: [b, c], skip-client-san-verification: true}
        socket-options: {reuse-port: true, reuse-address: true}
        discovery-config:
          token: t
          client:
            endpoints: [a:1, "https://b:2"]
            dial-timeout: 3000000000
            secure: {cacert: ca, insecure-transport: false}
            auth: {username: u, password: 0123}
        """,
    )
    flags = shlex.split("""
        --experimental-enable-lease-checkpoint --client-cert-file=c --client-key-file=k
        --client-cert-allowed-cn=a --peer-client-cert-file=c --peer-client-key-file=k
        --peer-cert-allowed-cn=b,c --peer-skip-client-san-verification --socket-reuse-port
        --socket-reuse-address --discovery-token=t --discovery-endpoints=a:1,https://b:2
        --discovery-dial-timeout=3s --discovery-cacert=ca --discovery-insecure-transport=false
        --discovery-user=u --discovery-password=0123
    """)
    assert config == load(flags, {})


@pytest.mark.usefixtures("parsing_only")
def test_a_listed_common_name_may_contain_a_comma(path: Path) -> None:
    config = load_file(path, "peer-transport-security: {allowed-cn: ['Acme, Inc.']}")
    assert config.peer_cert_allowed_cn == ("Acme, Inc.",)


def test_loading_writes_nothing_to_disk(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(path.parent)
    assert load_file(path, "name: a\ndata-dir: sub/dir\n").data_dir == "sub/dir"
    assert [entry.name for entry in path.parent.iterdir()] == ["node.yaml"]
