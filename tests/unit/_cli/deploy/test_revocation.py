"""Tests `vard-http revoke` and `remove-member` by the files that they write.

tests/e2e/site/ runs them against a cluster.
"""

import contextlib
import re
import shutil
from pathlib import Path
from unittest import mock

import pytest
import trustme
from cryptography import x509

from tests.harness.servers.certificates import revoke
from vard_http._cli.deploy import commands, removal
from vard_http._cli.deploy.bundle import read_bundle
from vard_http._cli.deploy.certificates import load_key
from vard_http._cli.deploy.plan import DeployError, PlannedMember
from vard_http._cli.deploy.site import changing_site
from vard_http._cli.deploy.templates import cluster_line
from vard_http._cli.main import main
from vard_http._dial import pem
from vard_http.client import Member

SITE = Path("site")
MEMBERS = ("a", "b", "c")


@pytest.fixture(autouse=True)
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("os.fsync", lambda descriptor: None)
    monkeypatch.setattr("vard_http._cli.deploy.certificates.encode_pkcs12", lambda *_: b"slow")
    monkeypatch.setattr(commands, "remove_from_cluster", mock.Mock())
    assert main(["init", *(f"--member={name}={name}.example" for name in MEMBERS)]) == 0
    assert main(["issue", "shop"]) == 0


def files():
    return {path: path.is_file() and path.read_bytes() for path in SITE.rglob("*")}


def certificates_of(name):
    paths = (SITE / name / f"{name}{suffix}.pem" for suffix in ("", "-peer"))
    return [x509.load_pem_x509_certificate(path.read_bytes()) for path in paths if path.exists()]


def serials_of(name):
    return {certificate.serial_number for certificate in certificates_of(name)}


def revoked_for(member):
    """Returns the serial numbers in a member's lists."""
    paths = (SITE / member / name for name in ("ca.crl", "peer-ca.crl"))
    blocks = [block for path in paths for block in pem.parse_blocks(path.read_bytes())]
    return {entry.serial_number for each in blocks for entry in x509.load_der_x509_crl(each.der)}


@pytest.mark.ci
@pytest.mark.parametrize("name", ["shop", "admin", "c"])
def test_every_certificate_of_a_key_is_revoked_and_the_key_is_not_used_again(name, capsys):
    leaked = serials_of(name)
    old_keys = [each.public_key() for each in certificates_of(name)]
    assert main(["renew"]) == 0
    leaked |= serials_of(name)
    assert main(["revoke", name]) == main(["renew"]) == 0
    assert f"Not renewed: {name} is revoked" in capsys.readouterr().out
    assert serials_of(name) < leaked == revoked_for("a")
    assert main(["issue", name]) == 0
    assert not any(each.public_key() in old_keys for each in certificates_of(name))
    assert revoked_for("c") == leaked
    assert main(["issue", name]) == 1, "a valid certificate is never replaced"


def test_a_revoked_key_that_has_lost_its_certificate_gets_no_other():
    old = load_key(SITE / "shop/shop-key.pem").public_key()
    assert main(["revoke", "shop"]) == 0
    (SITE / "shop/shop.pem").unlink()
    assert main(["renew"]) == 0
    assert certificates_of("shop")[0].public_key() != old


def test_a_certificate_is_revoked_without_its_folder():
    serials = serials_of("shop")
    shutil.rmtree(SITE / "shop")
    assert main(["revoke", "shop"]) == 0
    assert revoked_for("a") == serials


def test_the_folder_of_a_revoked_member_is_not_installed():
    assert main(["revoke", "c"]) == 0
    with pytest.raises(DeployError, match=r"revoked by peer-ca\.crl"):
        read_bundle(SITE / "c")


def test_a_site_of_0_14_gets_the_lists_and_a_warning(capsys):
    for path in (SITE / "ca/issued.yaml", *SITE.glob("*/*.crl")):
        path.unlink()
    for path in SITE.glob("*/vard-http.yaml"):
        path.write_text(re.sub(r".*crl-file.*\n", "", path.read_text()))
    serials = serials_of("c")
    assert main(["remove-member", "c"]) == 0
    warnings = capsys.readouterr().err
    assert "are not known, and work until they expire" in warnings
    assert "accepts c until it restarts" in warnings
    assert revoked_for("a") == serials
    bundle = read_bundle(SITE / "a")
    assert list(bundle.config.initial_cluster) == ["a", "b"]
    assert bundle.files.keys() >= {"ca.crl", "peer-ca.crl"}


def test_a_revocation_outlasts_the_loss_of_the_record():
    assert main(["revoke", "shop"]) == 0
    (SITE / "ca/issued.yaml").unlink()
    assert main(["add-member", "d=d.example"]) == 0
    assert revoked_for("a") == revoked_for("d") == serials_of("shop")


def test_the_list_of_another_ca_is_kept_and_given_to_a_new_member():
    revoke(SITE / "a/ca.crl", 7)
    assert main(["revoke", "shop"]) == 0
    assert main(["add-member", "d=d.example"]) == 0
    assert revoked_for("a") == revoked_for("d") == {7, *serials_of("shop")}


def test_a_certificate_without_a_user_is_replaced_by_one_without():
    for command in ("issue gateway --no-user", "revoke gateway", "issue gateway"):
        assert main(command.split()) == 0
    (certificate,) = certificates_of("gateway")
    assert not certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)


def test_a_removed_member_keeps_its_data_and_frees_its_name():
    for number in (1, 2):
        (SITE / "c/data").write_text(str(number))
        assert main(["remove-member", "c"]) == 0
        assert "c.example" not in (SITE / "shop/env").read_text()
        assert main(["add-member", "c=c.example"]) == 0
    assert [path.read_text() for path in sorted(SITE.glob("ca/removed/c/*/data"))] == ["1", "2"]
    assert len(revoked_for("c")) == 4


def test_bad_input_is_named_and_changes_nothing(capsys):
    trustme.CA().issue_cert("a").cert_chain_pems[0].write_to_path(SITE / "shop/shop.pem")
    shutil.rmtree(SITE / "b")
    before = files()
    causes = {
        "revoke x": "no certificate for x",
        "revoke ../site/a": "no certificate for",
        "revoke admin": "site/b is missing",
        "remove-member shop": "no member shop",
        "remove-member ..": "no member ..",
        "remove-member a": "site/b is missing",
    }
    for command, cause in causes.items():
        assert main(command.split()) == 1
        assert cause in capsys.readouterr().err
    assert not commands.remove_from_cluster.called
    commands.remove_from_cluster.side_effect = DeployError("no quorum")
    assert main(["remove-member", "b"]) == 1
    assert files() == before
    (SITE / "b").mkdir()
    assert main(["revoke", "shop"]) == 1
    assert "from your own CA" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("entries", "outcome"),
    [
        ({"a": "a", "c": "c"}, "c"),
        ({"a": "a", "": "c"}, ""),
        ({"a": "a", "c": "moved"}, "c"),
        ({"a": "a"}, None),
        ({"a": "a", "d": "c"}, DeployError),
        ({"a": "a", "c": "moved", "": "c"}, DeployError),
        ({"a": "elsewhere", "c": "c"}, DeployError),
    ],
)
def test_only_the_entry_that_is_certainly_the_members_is_removed(entries, outcome):
    listed = [Member("1", name, (f"https://{host}:2380",), ()) for name, host in entries.items()]
    with pytest.raises(DeployError) if outcome is DeployError else contextlib.nullcontext():
        found = removal._find(listed, PlannedMember("c", "c"), [PlannedMember("a", "a")])
        assert (found and found.name) == outcome


def states_after_kills(command):
    """Runs a command, and returns a copy of the site for each point at which a kill may end it."""
    copies = {}

    def copy(_descriptor):
        visible = {path: data for path, data in files().items() if ".partial" not in str(path)}
        if (state := frozenset(visible.items())) not in copies:
            copies[state] = shutil.copytree(SITE, f"killed{len(copies)}")

    with mock.patch("os.fsync", copy):
        assert main(command) == 0
    return copies.values()


@pytest.mark.parametrize(
    ("before", "command", "members"),
    [
        pytest.param("renew", "remove-member c", "ab", marks=pytest.mark.ci),
        pytest.param("revoke c", "issue c", "abc", marks=pytest.mark.ci),
        pytest.param("renew", "revoke shop", "abc", marks=pytest.mark.slow),
        pytest.param("revoke shop", "issue shop", "abc", marks=pytest.mark.slow),
        pytest.param("renew", "issue web", "abc", marks=pytest.mark.slow),
        pytest.param("remove-member c", "add-member c=d", "abc", marks=pytest.mark.slow),
    ],
)
def test_a_command_can_be_repeated_after_a_kill_at_any_point(before, command, members, capsys):
    assert main(before.split()) == 0
    killed = states_after_kills(command.split())
    revoked = revoked_for("a")
    names = {path for path in files() if path.parts[1] != "ca"}
    for copy in killed:
        shutil.rmtree(SITE)
        Path(copy).rename(SITE)
        capsys.readouterr()
        status = main(command.split())
        output = capsys.readouterr()
        assert status == 0 or re.search("already exists|used twice", output.err)
        assert "was edited" not in output.out
        assert {path for path in files() if path.parts[1] != "ca"} >= names
        with changing_site(SITE) as site:
            plan = site.plan
        assert "".join(member.name for member in plan.members) == members
        assert plan.endpoints in (SITE / "shop/env").read_text()
        for member in members:
            assert revoked_for(member) == revoked
            assert f"{cluster_line(plan)}\n" in (SITE / member / "vard-http.yaml").read_text()
        if not command.startswith("re"):
            name = command.split()[1].partition("=")[0]
            key = load_key(SITE / name / f"{name}-key.pem")
            assert certificates_of(name)[0].public_key() == key.public_key()
            assert serials_of(name).isdisjoint(revoked)
