"""The arguments and exit statuses of `backup`, `restore` and `import`."""

from pathlib import Path
from unittest.mock import ANY

import bcrypt
import msgspec
import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.backup_content import files, sample_content, unpack
from vard_http._backup.archive import write_archive
from vard_http._backup.archive_content import read_backup
from vard_http._backup.new_cluster import make_data_directory, plan_cluster
from vard_http._cli.main import main
from vard_http._protobuf.administration import AuthUserAddRequest, User, UserAddOptions
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import (
    KIND_ACCESS,
    encode_command,
    encode_user_command,
)
from vard_http._statemachine.v2.auth_store import Accounts

IMPORT_NEEDS = "give --from and --to, or --data-dir and --into"


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    content = sample_content()
    path = tmp_path / "backup"
    path.write_bytes(b"".join(write_archive(content.header, content.chunks())))
    return path


@pytest.mark.parametrize("command", ["backup", "restore", "import"])
def test_each_command_has_its_help(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([command, "--help"]) == 0
    assert f"Usage: vard-http {command}" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["backup"], "Missing argument 'FILE'"),
        (["backup", "--endpoint", "http://x:1", "--data-dir", "d", "f"], "not allowed with"),
        (["restore", "--data-dir", "d"], "Missing argument 'FILE'"),
        (["snapshot", "restore", "f", "--mark-compacted"], "marked compacted"),
        (["restore", "f", "--config-file=c", "--name=n"], "--name is not allowed with"),
        (["restore", "f", "--bump-revision=5", "--mark-compacted=false"], "marked compacted"),
        (["restore", "f", "--bump-revision=-5", "--mark-compacted"], "Invalid value"),
        (["restore", "f", "--skip-hash-check=maybe"], "is true or false"),
        (["snapshot", "save", "f"], "vard-http snapshot restore"),
        (["restore", "f", "--data", "d"], "No such option"),
        (["import"], IMPORT_NEEDS),
        (["import", "--from", "http://x:1"], IMPORT_NEEDS),
        (["import", "--from", "u", "--to", "u", "--into", "d"], IMPORT_NEEDS),
        (["import", "--data-dir", "d"], IMPORT_NEEDS),
    ],
)
def test_invalid_arguments_exit_with_2(
    arguments: list[str], reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(arguments) == 2
    assert reason in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["backup", "--endpoint", "ftp://x:1", "f"], "an endpoint is host:port"),
        (["backup", "--endpoint", "http://x:port", "f"], "Port could not be cast"),
        (
            ["backup", "--endpoint", "https://x:1", "--ca-file", "/no", "f"],
            "open /no: no such file or directory",
        ),
        (["backup", "--data-dir", "/nowhere", "f"], "holds no vard.db"),
        (["restore", "/nowhere", "--data-dir", "d"], "No such file"),
        (["import", "--data-dir", "/nowhere", "--into", "d"], "not an etcd data directory"),
    ],
)
def test_a_failure_exits_with_1_and_prints_one_line(
    arguments: list[str],
    reason: str,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(arguments) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"vard-http {arguments[0]}: ")
    assert reason in line
    assert not list(tmp_path.iterdir())


def test_a_backup_is_restored_and_backed_up_again(
    backup: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    data_dir = tmp_path / "data"
    assert main(["snapshot", "restore", str(backup), "--data-dir", str(data_dir)]) == 0
    assert "one of 1, at revision 1, v2 index 26" in capsys.readouterr().err
    assert main(["backup", "--data-dir", str(data_dir), str(tmp_path / "again")]) == 0
    assert "bytes (Raft index 70, term 5)" in capsys.readouterr().err


def test_a_damaged_backup_makes_no_directory(backup: Path, tmp_path: Path) -> None:
    backup.write_bytes(backup.read_bytes()[:-1])
    assert main(["restore", str(backup), "--data-dir", str(tmp_path / "data")]) == 1
    assert list(tmp_path.iterdir()) == [backup]


def test_a_directory_of_etcd_is_imported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    etcd = unpack("single", tmp_path / "etcd")
    before = files(etcd)
    wal = (etcd / "member" / "wal").rename(tmp_path / "wal")
    arguments = ["import", "--data-dir", str(etcd), "--into", str(tmp_path / "new")]
    assert main(arguments) == 1
    assert main([*arguments, "--wal-dir", str(wal)]) == 0
    assert "whose log ends at entry" in capsys.readouterr().err
    wal.rename(etcd / "member" / "wal")
    assert files(etcd) == before


def test_members_imported_from_one_etcd_directory_have_identical_backups(tmp_path: Path) -> None:
    etcd = unpack("log-only", tmp_path / "etcd")
    urls = ["--initial-cluster", "n1=http://a:1,n2=http://b:1"]
    backups = []
    for name in ("n1", "n2"):
        made = tmp_path / name
        named = ["--name", name, *urls]
        assert main(["import", "--data-dir", str(etcd), "--into", str(made), *named]) == 0
        assert main(["backup", "--data-dir", str(made), str(tmp_path / f"{name}.backup")]) == 0
        backups.append((tmp_path / f"{name}.backup").read_bytes())
    assert backups[0] == backups[1]


def test_reset_root_stores_a_new_root_password_in_the_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    v3 = V3Applier(MemoryRows())
    for index, name in enumerate(("root", "u"), 1):
        user = AuthUserAddRequest(name=name, options=UserAddOptions(no_password=name == "root"))
        v3.apply(index, KIND_ACCESS, encode_user_command("", encode_command(user, 1, "")))
    content = sample_content()
    content = msgspec.structs.replace(
        content, applier_chunks=list(ServerMachine((v3,)).freeze_appliers())
    )
    make_data_directory(tmp_path / "data", plan_cluster("n", "", "t", content), content)
    command = ["backup", "--data-dir", str(tmp_path / "data")]
    command += ["--reset-root", str(tmp_path / "new")]
    monkeypatch.setattr("getpass.getpass", lambda prompt: "")
    assert main(command) == 1
    monkeypatch.setattr("getpass.getpass", lambda prompt: "found again")
    assert main(command) == 0
    made = read_backup(tmp_path / "new")
    root = Accounts(made.store).user(b"root")
    assert root is not None
    assert root.roles == (b"root",)
    assert bcrypt.checkpw(b"found again", root.password)
    v3 = V3Applier(MemoryRows())
    ServerMachine((v3,)).restore(made.chunks())
    users = v3.store.auth.users
    assert users == {"root": User(name="root", password=root.password, roles=["root"]), "u": ANY}
