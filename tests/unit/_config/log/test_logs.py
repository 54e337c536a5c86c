"""Checks that log lines have etcd's formats and respect the log level."""

import json
import logging
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog

from vard_http._config import load
from vard_http._config.log.setup import Level, configure, set_level
from vard_http._util.logger import Logger

CAPNSLOG = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6} %s \| %s: %s"


@pytest.fixture(autouse=True)
def restore_logging() -> Iterator[None]:
    root = logging.getLogger()
    handlers = root.handlers[:]
    level = root.level
    yield
    root.handlers[:] = handlers
    root.setLevel(level)
    structlog.reset_defaults()
    set_level(Level.INFO)


def lines(capsys: pytest.CaptureFixture[str], *flags: str) -> list[str]:
    """Logs one event at every level and returns the lines on stderr."""
    configure(load([*flags], {}))
    log = structlog.get_logger("package")
    for level in ("debug", "info", "warning", "error", "critical"):
        getattr(log, level)("text", key="value")
    log.info("text", key="value", notice=True)
    return capsys.readouterr().err.splitlines()


def test_default_format_is_capnslog(capsys: pytest.CaptureFixture[str]) -> None:
    logged = lines(capsys, "--log-level=debug")
    for letter, line in zip("DIWECN", logged, strict=True):
        assert re.fullmatch(CAPNSLOG % (letter, "package", "text key=value"), line)


def test_zap_format_is_json_with_zaps_keys(capsys: pytest.CaptureFixture[str]) -> None:
    logged = [json.loads(line) for line in lines(capsys, "--logger=zap", "--log-level=debug")]
    assert [line["level"] for line in logged] == ["debug", "info", "warn", "error", "fatal", "info"]
    assert list(logged[0]) == ["level", "ts", "logger", "caller", "msg", "key"]
    assert logged[0]["logger"] == "package"
    assert logged[0]["msg"] == "text"
    time = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}(Z|[+-]\d{4})"
    assert re.fullmatch(time, logged[0]["ts"])


@pytest.mark.parametrize(
    ("flags", "letters"),
    [
        ([], "IWECN"),
        (["--log-level=warn"], "WEC"),
        (["--log-level=error"], "EC"),
        (["--log-level=fatal"], "C"),
        (["--log-level=error", "--debug"], "DIWECN"),
    ],
)
def test_lower_levels_are_dropped(
    capsys: pytest.CaptureFixture[str], flags: list[str], letters: str
) -> None:
    assert "".join(line[27] for line in lines(capsys, *flags)) == letters


@pytest.mark.parametrize("claim", ["3.5.24", "3.7.1"])
def test_a_newer_claim_logs_json_unless_capnslog_is_chosen(
    capsys: pytest.CaptureFixture[str], claim: str
) -> None:
    configure(load([f"--claim-version={claim}"], {}))
    Logger("package").info("text")
    line = json.loads(capsys.readouterr().err)
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d{4})", line["ts"])
    assert re.fullmatch(r"log/test_logs\.py:\d+", line["caller"])
    plain = lines(capsys, f"--claim-version={claim}", "--logger=capnslog")[0]
    assert re.fullmatch(CAPNSLOG % ("I", "package", "text key=value"), plain)


def test_console_format_has_columns(capsys: pytest.CaptureFixture[str]) -> None:
    configure(load(["--log-format=console"], {}))
    Logger("package").warning("a\tb\n", key="value")
    _, level, _, text, fields = capsys.readouterr().err.split("\t")
    assert (level, text, json.loads(fields)) == ("warn", r"a\tb\n", {"key": "value"})


def test_a_file_implies_zap_and_can_be_rotated(tmp_path: Path) -> None:
    rotation = ["--enable-log-rotation", '--log-rotation-config-json={"maxsize": 1}']
    configure(load([f"--log-outputs={tmp_path}/etcd.log", *rotation], {}))
    for letter in "ab":
        Logger("package").info(letter * 600_000)
    assert [json.loads(file.read_text())["msg"][0] for file in sorted(tmp_path.iterdir())] == [
        "a",
        "b",
    ]


def test_set_level_affects_existing_loggers(
    capsys: pytest.CaptureFixture[str],
) -> None:
    configure(load([], {}))
    log = structlog.get_logger("package")
    log.info("one")
    set_level(Level.NOTICE)
    log.info("two")
    log.info("three", notice=True)
    assert re.findall("one|two|three", capsys.readouterr().err) == ["one", "three"]


def test_untrusted_input_cannot_forge_a_line(capsys: pytest.CaptureFixture[str]) -> None:
    configure(load([], {}))
    structlog.get_logger("package").info("text", reason="a\n2026-01-01 E | package: forged")
    assert len(capsys.readouterr().err.splitlines()) == 1


def test_stdlib_logging_uses_the_same_format(capsys: pytest.CaptureFixture[str]) -> None:
    configure(load([], {}))
    logging.getLogger("library").warning("%d things", 3)
    logging.getLogger("library").info("not worth a line")
    logged = capsys.readouterr().err.splitlines()
    assert len(logged) == 1
    assert re.fullmatch(CAPNSLOG % ("W", "library", "3 things"), logged[0])


def test_lines_go_to_every_output(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    path = tmp_path / "log"
    path.write_text("before\n")
    configure(load(["--logger=zap", f"--log-outputs=stdout,{path}"], {}))
    structlog.get_logger("package").info("text")
    written = capsys.readouterr()
    assert json.loads(written.out)["msg"] == "text"
    assert written.err == ""
    assert path.read_text() == "before\n" + written.out


def test_failing_output_does_not_stop_the_others(capsys: pytest.CaptureFixture[str]) -> None:
    configure(load(["--logger=zap", "--log-outputs=/dev/full,stderr"], {}))
    structlog.get_logger("package").info("text")
    assert "text" in capsys.readouterr().err
