"""Exit statuses are those of the real etcd, for command lines that end by themselves."""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from vard_http.config import ConfigError, InformationRequested, check_bootstrap, load
from vard_http.config.table import ETCD_SETTINGS

# Variables and flags. What is wrong with them we say in our own words.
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
    --cors=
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
    --log-outputs=x
    --logger=zap --log-outputs=stderr,default
    --log-outputs=stdout,stderr
    --log-outputs=
    --log-level=x
    --log-level=INFO
    ETCD_NAME=x --name=x
    ETCD_NAME= --name=x
    ETCD_HEARTBEAT_INTERVAL=0
    --config-file=/nowhere/x
    --ca-file=x
""".strip().splitlines()
DEPARTURES = {
    "data-dir": "${name}.vard",
    "enable-v2": "true",
    "experimental-initial-corrupt-check": "true",
    "pre-vote": "true",
}
TRIED_ELSEWHERE = {
    "auth-token-ttl": "tests/conformance/test_v3_golden.py, from the recorded flags",
    "discovery-srv-name": "tests/unit/server/discovery/test_srv.py",
    "initial-election-tick-advance": "tests/unit/raft",
    "pre-vote": "tests/unit/raft",
}
TESTS = Path(__file__).parents[2]
COMPATIBILITY = TESTS.parent / "docs" / "compatibility.md"
SAME_IN_OTHER_WORDS = {
    "backend-batch-interval": ("", "0"),
    "max-concurrent-streams": ("math.MaxUint32", "4294967295"),
}

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed"),
]


def split(line: str) -> tuple[dict[str, str], list[str]]:
    environ, argv = {}, shlex.split(line)
    while argv and not argv[0].startswith("-"):
        name, _, value = argv.pop(0).partition("=")
        environ[name] = value
    return environ, argv


def outcome(argv: list[str], environ: dict[str, str]) -> int | None:
    """The exit status; None for a start."""
    try:
        check_bootstrap(load(argv, environ))
    except ConfigError as error:
        return error.exit_code
    except InformationRequested:
        return 0
    return None


@pytest.mark.parametrize("line", COMMAND_LINES)
def test_it_ends_as_etcd_does(line: str, tmp_path: Path) -> None:
    environ, argv = split(line)
    etcd = subprocess.run(
        ["etcd", *argv],
        env={"PATH": os.environ["PATH"], **environ},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=20,
        check=False,
    )
    assert outcome(argv, environ) == etcd.returncode
    assert list(tmp_path.iterdir()) == []


def flags_of_etcd() -> list[tuple[str, str]]:
    """Names and defaults that its help shows."""
    help_text = subprocess.run(
        ["etcd", "--help"], capture_output=True, text=True, timeout=20, check=True
    ).stdout
    rows = re.findall(r"^  --([a-z0-9-]+) '?([^'\n]*)'?$", help_text, re.MULTILINE)
    assert len(rows) > 75
    return rows


def test_names_and_defaults_are_those_of_etcds_help() -> None:
    for name, default in flags_of_etcd():
        expected = DEPARTURES.get(name, default)
        known = ETCD_SETTINGS[name].default
        assert known == expected or SAME_IN_OTHER_WORDS[name] == (default, known)


def told(words: str = "") -> set[str]:
    """The flags in rows of docs/compatibility.md whose second column begins with `words`."""
    rows = re.findall(r"^\| (`--[^|]*) \| (.*) \|$", COMPATIBILITY.read_text(), re.MULTILINE)
    return {
        name
        for flags, text in rows
        if text.startswith(words)
        for name in re.findall(r"`--([a-z0-9-]+)`", flags)
    }


def test_each_flag_is_told_and_which_have_no_effect() -> None:
    assert {name for name, _ in flags_of_etcd()} <= told()
    assert told("no effect") == {one.name for one in ETCD_SETTINGS.values() if one.no_effect}


def test_each_flag_with_an_effect_is_tried_on_a_server() -> None:
    tried = "\n".join(
        path.read_text()
        for room in ("harness", "cluster", "conformance", "clients")
        for path in (TESTS / room).glob("*.py")
    )
    for name, _ in flags_of_etcd():
        if not ETCD_SETTINGS[name].no_effect and name not in TRIED_ELSEWHERE:
            assert re.search(rf"[\"'-]{name}\b", tried), name
