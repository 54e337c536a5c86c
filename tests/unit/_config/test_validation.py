"""Checks that inconsistent settings are rejected (v2 contract 16.3)."""

import pytest

from vard_http._config import ConfigError, load

URL = "http://127.0.0.1:1"
ADVERTISE = ["--advertise-client-urls=http://a:1"]


@pytest.mark.parametrize(
    ("argv", "reason", "details"),
    [
        (
            ["--heartbeat-interval=0"],
            "--heartbeat-interval must be >0 (set to 0ms)",
            '--heartbeat-interval is "0"; heartbeat-interval takes a whole number of milliseconds'
            " above 0, at most a fifth of election-timeout",
        ),
        (
            ["--election-timeout=0"],
            "--election-timeout must be >0 (set to 0ms)",
            '--election-timeout is "0"; election-timeout takes',
        ),
        (
            ["--election-timeout=200"],
            "--election-timeout[200ms] should be at least as 5 times as"
            " --heartbeat-interval[100ms]",
            'heartbeat-interval is "100" by default',
        ),
        (
            ["--election-timeout=60000"],
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
            "at least 5 times heartbeat-interval and at most 50000",
        ),
        (
            ["--listen-client-urls=http://127.0.0.1:2379"],
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
            '--listen-client-urls is "http://127.0.0.1:2379"',
        ),
        (
            ["--listen-client-urls="],
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
            '--listen-client-urls is ""',
        ),
        (
            ["--listen-client-urls=http://foo.com:2379"],
            "expected IP in URL for binding (http://foo.com:2379)",
            "the host is an IP or localhost",
        ),
        (
            ["--listen-peer-urls=http://foo.com:2380"],
            "expected IP in URL for binding (http://foo.com:2380)",
            "--listen-peer-urls is ",
        ),
        (
            ["--listen-metrics-urls=http://foo.com:1"],
            "expected IP in URL for binding (http://foo.com:1)",
            "--listen-metrics-urls is ",
        ),
        (
            ["--listen-vard-urls=tcp://foo.com:1"],
            "expected IP in URL for binding (tcp://foo.com:1)",
            "scheme tcp or tls; the host is an IP or localhost, and there is no path",
        ),
        (
            ["--initial-advertise-peer-urls=http://:2380"],
            '--initial-advertise-peer-urls "http://:2380" must be "host:port"'
            " (unexpected empty host (http://:2380))",
            "--initial-advertise-peer-urls is ",
        ),
        (
            ["--advertise-client-urls=http://:1"],
            '--advertise-client-urls "http://:1" must be "host:port"'
            " (unexpected empty host (http://:1))",
            "--advertise-client-urls is ",
        ),
        (
            ["--discovery=http://d/x", "--initial-cluster=default=http://localhost:2380"],
            "multiple discovery or bootstrap flags are set."
            ' Choose one of "initial-cluster", "discovery" or "discovery-srv"',
            '--discovery is "http://d/x"',
        ),
        (
            ["--discovery=http://d/x", "--discovery-srv=d"],
            "multiple discovery or bootstrap flags are set."
            ' Choose one of "initial-cluster", "discovery" or "discovery-srv"',
            '--discovery-srv is "d"',
        ),
        (
            ["--initial-cluster=default"],
            'invalid value "default" for --initial-cluster: error setting up initial cluster: URL'
            " scheme must be http, https, unix, or unixs: ",
            "initial-cluster takes a comma-separated list",
        ),
        (
            ["--logger=foo"],
            'invalid value "foo" for --logger: invalid value',
            "logger takes capnslog or zap",
        ),
        (
            ["--logger=capnslog", "--log-outputs=foo"],
            "capnslog supports one output and no files",
            '--log-outputs is "foo"',
        ),
        (
            ["--logger=capnslog", "--log-outputs=stderr,stdout"],
            "capnslog supports one output and no files",
            '--log-outputs is "stderr,stdout"',
        ),
        (
            ["--logger=zap", "--log-outputs=default,stderr"],
            '"default" cannot be combined with other outputs',
            '--log-outputs is "default,stderr"',
        ),
        (
            ["--cipher-suites=TLS_AES_128_GCM_SHA256,foo"],
            'invalid value "TLS_AES_128_GCM_SHA256,foo" for --cipher-suites: unexpected TLS cipher'
            ' suite "foo"',
            "cipher-suites takes a comma-separated list of Go's cipher suite names",
        ),
        (
            ["--listen-client-urls=https://127.0.0.1:1", *ADVERTISE],
            "https://127.0.0.1:1 needs --cert-file and --key-file",
            '--listen-client-urls is "https://127.0.0.1:1"',
        ),
        (
            ["--listen-peer-urls=https://127.0.0.1:1"],
            "https://127.0.0.1:1 needs --peer-cert-file and --peer-key-file",
            '--listen-peer-urls is "https://127.0.0.1:1"',
        ),
        (
            ["--listen-metrics-urls=https://127.0.0.1:1"],
            "https://127.0.0.1:1 needs --cert-file and --key-file",
            '--listen-metrics-urls is "https://127.0.0.1:1"',
        ),
        (
            ["--listen-vard-urls=tls://127.0.0.1:1"],
            "tls://127.0.0.1:1 needs --cert-file and --key-file",
            '--listen-vard-urls is "tls://127.0.0.1:1"',
        ),
        (
            [
                "--listen-peer-urls=unix://localhost:1",
                "--initial-cluster=a=http://a:1,b=http://b:1",
            ],
            "members reach each other by TCP, so only a single one can use a unix URL",
            '--listen-peer-urls is "unix://localhost:1"',
        ),
        (
            ["--initial-cluster=default=unix://localhost:1,b=http://b:1"],
            "members reach each other by TCP, so only a single one can use a unix URL",
            '--initial-cluster is "default=unix://localhost:1,b=http://b:1"',
        ),
        (
            ["--listen-peer-urls=https://127.0.0.1:1", "--peer-key-file=k.pem"],
            "a certificate and its key must both be given",
            '--peer-key-file is "k.pem"',
        ),
    ],
)
def test_broken_rule_exits_1(argv: list[str], reason: str, details: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(argv, {})
    message = str(caught.value)
    assert message.startswith(f"error verifying flags, {reason} (")
    assert details in message
    assert message.endswith(". See 'vard-http --help'.")
    assert caught.value.exit_code == 1
    assert caught.value.usage == ""


def test_unknown_log_level_exits_2_as_in_etcd() -> None:
    with pytest.raises(ConfigError) as caught:
        load(["--log-level=warning"], {})
    assert 'invalid value "warning" for --log-level' in str(caught.value)
    assert caught.value.exit_code == 2


@pytest.mark.parametrize(
    "argv",
    [
        ["--proxy=on", f"--listen-client-urls={URL}"],
        ["--discovery=http://d/x", f"--listen-client-urls={URL}"],
        ["--heartbeat-interval=200", "--election-timeout=1000"],
        ["--election-timeout=50000"],
        ["--logger=zap", "--log-outputs=stderr,/var/log/x"],
        ["--log-outputs=stdout"],
        ["--listen-client-urls=http://[::1]:1", *ADVERTISE],
        ["--listen-peer-urls=https://127.0.0.1:1", "--peer-auto-tls"],
        ["--auth-token=jwt,sign-method=RS256,pub-key=p"],
        ["--auto-compaction-retention=5m"],
        ["--listen-client-urls=unix://localhost:1", "--advertise-client-urls=unix://localhost:1"],
        ["--listen-metrics-urls=unix://localhost:1"],
    ],
)
def test_settings_that_etcd_accepts_are_accepted(argv: list[str]) -> None:
    load(argv, {})


def test_discovery_replaces_the_default_cluster() -> None:
    for flag in ("--discovery=http://d/x", "--discovery-srv=d", "--discovery-srv-name=s"):
        assert dict(load([flag], {}).initial_cluster) == {}


def test_default_cluster_uses_the_member_name_and_urls() -> None:
    config = load(["--name=n", "--initial-advertise-peer-urls=http://b:1,http://a:1"], {})
    assert dict(config.initial_cluster) == {"n": ("http://a:1", "http://b:1")}
    assert config.data_dir == "n.vard"


def test_initial_cluster_keeps_its_order_and_sorts_urls() -> None:
    text = "--initial-cluster=b=http://b:2,a=http://a:1,b=http://b:1"
    config = load([text], {})
    assert list(config.initial_cluster.items()) == [
        ("b", ("http://b:1", "http://b:2")),
        ("a", ("http://a:1",)),
    ]


def test_empty_url_list_selects_the_default() -> None:
    assert load(["--listen-peer-urls="], {}).listen_peer_urls == ("http://localhost:2380",)


def test_zero_and_empty_select_the_default() -> None:
    config = load(["--snapshot-count=0", "--host-whitelist="], {"ETCD_DATA_DIR": ""})
    assert config.snapshot_count == 100000
    assert config.data_dir == "default.vard"
    assert config.host_whitelist == ()


@pytest.mark.parametrize(
    ("flags", "warning"),
    [
        (["--auto-tls"], None),
        (
            ["--auto-tls", "--cert-file=c", "--key-file=k"],
            "ignoring client auto TLS since certs given",
        ),
    ],
)
@pytest.mark.usefixtures("parsing_only")
def test_auto_tls_warns_about_conflicting_settings(flags: list[str], warning: str | None) -> None:
    warnings = [text for text in load(flags, {}).warnings if "auto" in text]
    assert warnings == ([warning] if warning else [])


def test_advertising_localhost_while_listening_everywhere_gives_a_warning() -> None:
    (warning,) = load(["--listen-peer-urls=http://0.0.0.0:2380"], {}).warnings
    assert warning.startswith("listening on all addresses but --initial-advertise-peer-urls is ")


def test_vard_urls_on_a_proxy_give_a_warning() -> None:
    warnings = load(["--proxy=on", "--listen-vard-urls=tcp://127.0.0.1:1"], {}).warnings
    assert [text for text in warnings if "vard's protocol" in text]
