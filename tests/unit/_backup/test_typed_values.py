"""Near misses of the commands' options, addresses and keys, and what a signal leaves behind."""

import contextlib
import os
import pkgutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import click
import pytest

from loadtest.s3 import aws_environment
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.samples.backups_0_8 import KEY, SAMPLES
from tests.harness.servers.backups import keys, rejection
from tests.harness.servers.transfers import run
from vard_http._backup.locations.address import looks_like_file
from vard_http._cli.main import SUBCOMMANDS
from vard_http._config import ConfigError, load
from vard_http._server.backups import check_backup_settings
from vard_http._vardctl.main import vardctl


@pytest.fixture(autouse=True)
def isolated(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        with aws_environment(f"http://127.0.0.1:{refusing.getsockname()[1]}"):
            yield


def test_a_mistyped_bucket_is_no_directory():
    starts = ["s3:", "s3:/", "s3//", "S3://", "s3:///", "s3;//", "s3a://", "gs:/", "https://"]
    starts += ["arn:aws:s3:::", "s3.amazonaws.com/", " s3://", "~/", "$BUCKET/", "s3:\\\\"]
    addresses = [f"{start}b/p" for start in starts]
    for address in (*addresses, '"s3://b/p"', "'s3://b/p'", "<s3://b/p>", "s3://b/p/*"):
        with pytest.raises(ConfigError, match="--backup-dir"):
            check_backup_settings(load([f"--backup-dir={address}"], {}))
        for command in (["inspect"], ["restore"], ["backup", "--data-dir=none"]):
            error = run(*command, address, status=1)
            assert "s3://BUCKET/PREFIX" in error or "put ./ before it" in error
    assert not any(Path().iterdir())
    for address in ("s3", "s3/backups", "./s3:b/p", "/mnt/s3:b", "14:30", "s3://b/a b"):
        check_backup_settings(load([f"--backup-dir={address}"], {}))


def commands_in(*modules):
    prefixes = tuple(f"vard_http._cli.{module}:" for module in modules)
    return [
        pkgutil.resolve_name(path) for path in SUBCOMMANDS.values() if path.startswith(prefixes)
    ]


def test_a_near_miss_of_a_typed_option_is_understood_or_rejected():
    clean_values = {"DIR": "/a", "FILE": "/a", "N": "10", "TIME": "2026-03-01 14:30Z"}
    checked = 0
    for command in commands_in("backup", "deploy.commands"):
        for option in command.params:
            if option.type is click.STRING or not (clean := clean_values.get(option.metavar)):
                continue
            checked += 1
            expected = option.type(clean)
            for miss in ("", f'"{clean}"', f"'{clean}'", f" {clean}", f"s3://{clean}", f"~{clean}"):
                with contextlib.suppress(click.BadParameter):
                    assert option.type(miss) == expected, (option.name, miss)
    assert checked > 20


def parameters_of(command):
    yield from command.params
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from parameters_of(command.get_command(context, name))


def near_misses(clean):
    misses = {"", f'"{clean}"', f"'{clean}'", f" {clean}", f"{clean} ", f"{clean},", clean.upper()}
    return misses | {clean.rstrip("m"), f"{clean}k", f"http://{clean}"}


def test_a_near_miss_of_a_number_duration_or_choice_is_understood_or_rejected():
    checked = 0
    for command in (vardctl, *commands_in("backup")):
        for option in parameters_of(command):
            if isinstance(option.type, click.Choice):
                clean = option.type.choices[0]
            elif "duration" in option.type.name:
                clean = "2m"
            elif option.type.name.startswith(("integer", "float", "lease", "parse_unsigned")):
                clean = "2"
            else:
                continue
            checked += 1
            expected = option.type(clean)
            for miss in near_misses(clean):
                with contextlib.suppress(click.UsageError):
                    assert option.type(miss) == expected, (option.name, miss)
    assert checked > 50


def test_a_near_miss_of_a_destination_or_recipient_writes_nothing():
    run("restore", SAMPLES / "plain", "--data-dir=data")
    for miss in ('"copy"', "'copy'", " copy", "~/copy", "$DIR/copy", "s3:/b/p", "s3:b/p"):
        arguments = ["backup", "--data-dir=data", f"--backup-dir={miss}"]
        assert "--backup-dir" in run_with_environment(arguments, {}).err
        run("backup", "--data-dir=data", miss, status=1)
        assert "age1" in run("backup", "--data-dir=data", f"--recipient={miss}", "file", status=1)
    assert os.listdir() == ["data"]


def test_an_empty_endpoint_is_not_the_default_one(monkeypatch):
    monkeypatch.delattr("vard_http._cli.backup.download_backup")
    assert "--endpoint is empty" in run("backup", "--endpoint=", "file", status=2)


def test_a_post_quantum_key_is_explained_and_spoils_no_other():
    with pytest.raises(ConfigError, match="-pq=false"):
        check_backup_settings(load(["--backup-dir=x", "--backup-recipient=age1pq1qqqq"], {}))
    Path("key").write_text("AGE-SECRET-KEY-PQ-1QQQQ\n")
    assert "-pq=false" in rejection(SAMPLES / "encrypted", "--identity=key")
    Path("key").write_text(Path("key").read_text() + KEY[1].read_text())
    assert keys(SAMPLES / "encrypted", "--identity=key") == "abc"


SIGNAL_DURING_REPLAY = """
import signal, sys
from vard_http.__main__ import main
from vard_http._backup.recovery.replay import Replay
number = int(sys.argv.pop())
Replay.apply = lambda *_: signal.raise_signal(number)
signal.signal(number, signal.SIG_DFL)
main()
"""


@pytest.mark.ci
@pytest.mark.parametrize(
    ("command", "number"), [("inspect", signal.SIGTERM), ("restore", signal.SIGHUP)]
)
def test_a_signal_leaves_no_decrypted_data(command, number, tmp_path):
    arguments = [command, SAMPLES / "encrypted", *KEY, str(number.value)]
    result = subprocess.run(
        [sys.executable, "-c", SIGNAL_DURING_REPLAY, *arguments],
        env=os.environ | {"TMPDIR": str(tmp_path)},
    )
    assert result.returncode == -number
    left = [path.name for path in tmp_path.rglob("*")]
    assert left == (["default.vard", "unfinished-restore"] if command == "restore" else [])


def test_a_segment_is_not_taken_for_an_object_that_hides_a_location():
    """The advice to rename it would leave a gap in its backup."""
    assert looks_like_file("a-b-log-0000000000000014-r4-a13-c6-1126f679-p0.changes")
    assert not looks_like_file("app.changes")
