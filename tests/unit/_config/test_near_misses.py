"""Derives near misses of every setting from its kind. None may silently mean something else."""

import json

import pytest

from vard_http._config import ConfigError, load
from vard_http._config.setting import DURATION, KINDS, TEXT
from vard_http._config.table import ETCD_SETTINGS

SETTINGS = {name: each for name, each in ETCD_SETTINGS.items() if not each.no_effect}
DURATIONS = [name for name, each in SETTINGS.items() if each.kind is DURATION]
URLS = "http://127.0.0.1:1,http://127.0.0.1:2"
CLEAN_BY_KIND = {
    "text": "word",
    "duration": "90s",
    "client-urls": URLS,
    "origins": URLS,
    "vard-urls": URLS.replace("http", "tcp"),
    "hosts": "a.example,b.example",
    "names": "a.example,b.example",
    "words": "stderr,stdout",
    "prefixes": "/a/,/b/",
    "cluster": "a=http://127.0.0.1:1,b=http://127.0.0.1:2",
    "ciphers": "TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384",
    "tls-version": "TLS1.3",
    "v2-data": "own",
}
CLEAN_BY_NAME = {
    "feature-gates": "InitialCorruptCheck=false",
    "discovery-endpoints": URLS,
    "auto-rejoin": "true",
    "auto-resize": "true",
    "enable-v2": "false",
}
COMPANIONS = [
    ("initial-restore", "auto-resize", "auto-rejoin"),
    ("discovery-token", "discovery-endpoints"),
    ("discovery-cert", "discovery-key"),
    ("discovery-user", "discovery-password"),
    ("standby-cert", "standby-key"),
    ("standby-user", "standby-password"),
    ("client-cert-file", "client-key-file"),
    ("peer-client-cert-file", "peer-client-key-file"),
    ("listen-client-urls", "advertise-client-urls"),
    ("backup-recipient", "backup-dir"),
]


def clean_value(name):
    setting = SETTINGS[name]
    samples = (text for kind, text in CLEAN_BY_KIND.items() if KINDS[kind] is setting.kind)
    return CLEAN_BY_NAME.get(name) or next(samples, setting.default)


def near_misses(name):
    clean = clean_value(name)
    kind = SETTINGS[name].kind
    yield from (f'"{clean}"', f"'{clean}'", f" {clean}", f"{clean} ")
    yield from (clean.replace(",", ", "), clean.replace(",", " ,"))
    if kind is DURATION:
        yield from ("90", "90 s", "90sec", "1,5m")
    # Paths, keys and common names depend on their case, and hosts have a test of their own.
    if kind not in (TEXT, KINDS["prefixes"], KINDS["names"], KINDS["hosts"], KINDS["cluster"]):
        yield clean if name == "backup-recipient" else clean.swapcase()
    if "host" in name or name in ("name", "data-dir", "discovery-srv"):
        yield f"https://{clean}"


@pytest.fixture(params=["flag", "variable", "file"])
def load_setting(request, tmp_path):
    def load_setting(name, text):
        values = {each: clean_value(each) for pair in COMPANIONS if name in pair for each in pair}
        values[name] = text
        if request.param == "flag":
            return load([f"--{key}={value}" for key, value in values.items()], {})
        if request.param == "variable":
            return load(
                [], {f"ETCD_{SETTINGS[key].variable_suffix}": values[key] for key in values}
            )
        quoted = {key for key in values if str in SETTINGS[key].kind.yaml_types}
        lines = (
            f"{key}: {json.dumps(each) if key in quoted else each}" for key, each in values.items()
        )
        return load_file(tmp_path, "\n".join(lines))

    return load_setting


def load_file(directory, text):
    (directory / "file").write_text(text)
    return load([f"--config-file={directory / 'file'}"], {})


@pytest.mark.ci
@pytest.mark.usefixtures("parsing_only")
def test_a_near_miss_is_understood_or_named(load_setting):
    silent = []
    for name, setting in SETTINGS.items():
        field = "initial_corrupt_check" if name == "feature-gates" else setting.field_name
        clean = load_setting(name, clean_value(name))
        for text in set(near_misses(name)):
            try:
                config = load_setting(name, text)
            except ConfigError as error:
                message = str(error)
            else:
                if getattr(config, field) == getattr(clean, field):
                    continue
                message = " ".join(set(config.warnings) - set(clean.warnings))
            if name not in message and setting.variable_suffix not in message:
                silent.append((name, text, message))
    assert not silent


@pytest.mark.parametrize("name", DURATIONS)
def test_a_bare_number_is_nanoseconds_only_if_that_is_plausible(name, tmp_path):
    for number in (1, 3600, 86_400):
        with pytest.raises(ConfigError, match=f'did you mean "{number}s"'):
            load_file(tmp_path, f"{name}: {number}")
    config = load_file(tmp_path, f"{name}: {600 * 10**9}")
    assert getattr(config, SETTINGS[name].field_name) == 600 * 10**9


@pytest.mark.parametrize("value", ["3600000", "86400000", "3600ns", "1.5", "1d", "-1h"])
def test_an_implausible_backup_interval_is_rejected(value, tmp_path):
    with pytest.raises(ConfigError, match="backup-interval"):
        load_file(tmp_path, f"backup-interval: {value}")


def test_an_empty_recipient_does_not_turn_encryption_off(load_setting):
    with pytest.raises(ConfigError, match="backup-recipient is empty"):
        load_setting("backup-recipient", "")


def test_an_empty_list_of_recipients_is_deliberate(tmp_path):
    assert not load_file(tmp_path, "backup-dir: x\nbackup-recipient: []").backup_recipient


def test_an_empty_flag_of_security_is_named():
    for name in ("trusted-ca-file", "peer-cert-allowed-cn", "backup-dir"):
        assert f"--{name} is empty" in load([f"--{name}="], {}).warnings[0]


def test_a_number_in_a_larger_unit_is_named():
    assert "unit is bytes" in load(["--quota-backend-bytes=8"], {}).warnings[0]
    assert "unit is milliseconds" in load(["--heartbeat-interval=1"], {}).warnings[0]


def test_a_whitelisted_host_matches_in_lower_case():
    assert "db.example" in load(["--host-whitelist=DB.example"], {}).host_whitelist
