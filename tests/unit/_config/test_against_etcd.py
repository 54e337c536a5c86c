"""Tests that compare exit statuses, flag names and defaults with the real etcd binary."""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._config import ConfigError, InformationRequested, check_bootstrap, load
from vard_http._config.table import FILE_SETTINGS

# Each line has variables and flags with which etcd exits immediately. Only statuses are compared.
COMMAND_LINES = """
    --version
    -h
    --help=x
    ETCD_NAME=x --version
    --version extra
    --bogus
    ---bogus
    --name
    --enable-v2 false
    --enable-v2=maybe
    --snapshot-count=-1
    --proxy=x
    --proxy-failure-wait=-1
    --proxy-refresh-interval=
    --proxy-dial-timeout=1.5
    --proxy-write-timeout=x
    --proxy-read-timeout=18446744073709551616
    --discovery-fallback=
    --initial-cluster-state=x
    --debug=x
    --cors=http://a:1,*
    --listen-metrics-urls=http://foo:1
    --listen-metrics-urls=http://127.0.0.1:1/x
    --cors=x
    --listen-peer-urls=http://a
    --listen-peer-urls=http://a:1/
    --listen-peer-urls=http://a:1x
    --listen-peer-urls=127.0.0.1:1
    --listen-peer-urls=http://a:1
    --listen-client-urls=http://127.0.0.1:1
    --heartbeat-interval=0
    --election-timeout=499
    --election-timeout=50001
    --discovery=http://a --discovery-srv=b
    --advertise-client-urls=http://:1
    --logger=x
    --logger=capnslog --log-outputs=x
    --logger=zap --log-outputs=stderr,default
    --logger=capnslog --log-outputs=stdout,stderr
    --log-outputs=
    --log-level=x
    --log-level=INFO
    ETCD_NAME=x --name=x
    ETCD_NAME= --name=x
    ETCD_HEARTBEAT_INTERVAL=0
    --config-file=/nowhere/x
    --ca-file=x
""".strip().splitlines()
DIFFERENT_DEFAULTS = {
    "cors": "",
    "data-dir": "${name}.vard",
    "enable-v2": "true",
    "experimental-backend-bbolt-freelist-type": "map",
    "experimental-initial-corrupt-check": "true",
    "host-whitelist": "",
    "pre-vote": "true",
}
# etcd's help spells these defaults differently: (etcd's spelling, ours).
EQUIVALENT_DEFAULTS = {
    "backend-batch-interval": ("", "0"),
    "max-concurrent-streams": ("math.MaxUint32", "4294967295"),
}

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed"),
]


def split(line: str) -> tuple[dict[str, str], list[str]]:
    environ = {}
    argv = shlex.split(line)
    while argv and not argv[0].startswith("-"):
        name, _, value = argv.pop(0).partition("=")
        environ[name] = value
    return environ, argv


def outcome(argv: list[str], environ: dict[str, str]) -> int | None:
    """Returns our exit status, or None if the server would start."""
    try:
        check_bootstrap(load(argv, environ))
    except ConfigError as error:
        return error.exit_code
    except InformationRequested:
        return 0
    return None


@pytest.mark.parametrize("line", COMMAND_LINES)
def test_exit_status_matches_etcd(line: str, tmp_path: Path) -> None:
    environ, argv = split(line)
    etcd = subprocess.run(
        ["etcd", *argv],
        env={"PATH": os.environ["PATH"], **environ},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert outcome(argv, environ) == etcd.returncode
    assert list(tmp_path.iterdir()) == []


def flags_of_etcd() -> list[tuple[str, str]]:
    """Returns the names and defaults in `etcd --help`."""
    help_text = subprocess.run(
        ["etcd", "--help"], capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=True
    ).stdout
    rows = re.findall(r"^  --([a-z0-9-]+) '?([^'\n]*)'?$", help_text, re.MULTILINE)
    assert len(rows) > 75
    return rows


def test_names_and_defaults_match_etcd_help() -> None:
    for name, default in flags_of_etcd():
        expected = DIFFERENT_DEFAULTS.get(name, default)
        known = FILE_SETTINGS[name].default
        assert known == expected or EQUIVALENT_DEFAULTS[name] == (default, known)
