"""Tests `vard-http install` on a root directory of its own."""

import os
import re
import shutil
from pathlib import Path

import pytest

from vard_http._cli.deploy.bundle import read_config
from vard_http._cli.main import main
from vard_http.embed import Server

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("systemd-sysusers"), reason="needs root and systemd"
)

CONFIG = Path("root/etc/vard-http/vard-http.yaml")


@pytest.fixture(autouse=True)
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main(["init", "--member=a=10.0.0.1", "--member=b=10.0.0.2"]) == 0


def install(*arguments):
    return main(["install", "--root=root", *arguments])


def installed_files():
    return {path.name: path.read_bytes() for path in CONFIG.parent.iterdir()}


@pytest.mark.ci
def test_the_service_can_read_its_files_and_write_only_its_data():
    assert install("site/a") == 0
    user, group = map(int, Path("root/etc/passwd").read_text().split(":")[2:4])
    found = {(s.st_uid, s.st_gid, s.st_mode & 0o777) for s in map(os.stat, CONFIG.parent.iterdir())}
    assert found == {(0, group, 0o640)}
    config = read_config(CONFIG)
    for directory in (Path(config.data_dir).parent, config.backup_dir):
        assert os.stat(f"root{directory}").st_uid == user
    assert Path("root/etc/systemd/system/multi-user.target.wants/vard-http.service").is_symlink()


def test_a_repetition_replaces_the_configuration_only_on_request(capsys):
    assert install("site/a") == main(["add-member", "c=10.0.0.3"]) == main(["renew"]) == 0
    assert install("site/a") == 0
    assert installed_files()["a.pem"] == Path("site/a/a.pem").read_bytes()
    assert "differs in initial-cluster." in capsys.readouterr().out
    assert "c" not in read_config(CONFIG).initial_cluster
    assert install("site/a", "--replace-config") == 0
    assert "c" in read_config(CONFIG).initial_cluster


def test_a_wrong_folder_changes_nothing(capsys):
    assert install("site/a") == main(["init", "--member=a=10.0.0.1", "--out=other"]) == 0
    before = installed_files()
    shutil.copy("site/b/b-key.pem", "site/a/a-key.pem")
    causes = {"site": "missing", "site/a": "not belong", "site/b": "for b", "other/a": "for a"}
    for folder, cause in causes.items():
        assert install(folder) == 1
        assert cause in capsys.readouterr().err
    assert installed_files() == before


def test_data_in_the_folder_is_not_left_behind(capsys):
    with Server(data_dir=Path("site/a/data").absolute()):
        assert install("site/a") == 1
    assert "without the data in site/a/data" in capsys.readouterr().err


def test_a_new_configuration_does_not_separate_a_member_from_its_data(capsys):
    assert install("site/b") == install("site/a", "--replace-config") == 0
    assert main(["init", "--member=a=10.0.0.1", "--out=other"]) == 0
    Path("root/var/lib/vard-http/a").mkdir()
    assert install("site/a", "--replace-config") == 0
    Path("root/var/lib/vard-http/a").rename("root/disk")
    CONFIG.write_text(CONFIG.read_text().replace("/var/lib/vard-http/a", "/disk"))
    before = installed_files()
    for folder, cause in {"site/b": "for b", "other/a": "for a", "site/a": "in /disk"}.items():
        assert install(folder, "--replace-config") == 1
        assert cause in capsys.readouterr().err
    assert installed_files() == before
    CONFIG.write_text("name: [")
    assert install("site/a", "--replace-config") == 0


def test_adding_a_member_does_not_advise_discarding_the_installed_settings(capsys):
    assert main(["add-member", "c=10.0.0.3"]) == 0
    advice = capsys.readouterr().out
    assert "initial-cluster" in advice
    assert "--replace-config" not in advice


def test_a_revocation_list_that_the_installed_configuration_ignores_is_reported(capsys):
    assert install("site/a") == 0
    CONFIG.write_text(re.sub(r".*crl-file.*\n", "", CONFIG.read_text()))
    assert main(["revoke", "admin"]) == 0
    assert install("site/a") == 1
    lines = re.findall(r"`([\w-]+: \S+)`", capsys.readouterr().err)
    CONFIG.write_text("\n".join([CONFIG.read_text(), *lines]))
    assert install("site/a") == 0
    assert read_config(CONFIG).client_crl_file == "/etc/vard-http/ca.crl"
    assert installed_files()["ca.crl"] == Path("site/a/ca.crl").read_bytes()


@pytest.mark.ci
def test_an_old_copy_of_the_site_undoes_no_revocation(capsys):
    shutil.copytree("site", "old")
    assert main(["revoke", "b"]) == install("site/a") == 0
    before = installed_files()
    for file in ("ca.crl", "peer-ca.crl"):
        assert install("old/a") == install("old/a", "--replace-config") == 1
        assert f"old/a/{file} lacks" in capsys.readouterr().err
        assert installed_files() == before
        shutil.copy(CONFIG.with_name(file), "old/a")
    assert install("old/a") == 0


def test_a_damaged_revocation_list_stays_replaceable():
    assert install("site/a") == 0
    CONFIG.with_name("ca.crl").write_text("damaged")
    assert install("site/a") == 0
    assert installed_files()["ca.crl"] == Path("site/a/ca.crl").read_bytes()
