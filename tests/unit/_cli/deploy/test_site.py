"""Tests `vard-http init`, `issue`, `add-member` and `renew` by the files that they write."""

import itertools
import json
import re
import shutil
import ssl
import subprocess
from datetime import datetime, timedelta
from pathlib import Path
from unittest import mock

import msgspec
import pytest
import trustme
from cryptography import x509

from tests.harness.servers.certificates import handshake
from vard_http._cli.deploy import certificates
from vard_http._cli.deploy.bundle import read_bundle, read_config
from vard_http._cli.deploy.handshakes import check_against_installed
from vard_http._cli.deploy.plan import DeployError, Plan
from vard_http._cli.deploy.site import changing_site
from vard_http._cli.main import main
from vard_http._config.model import peer_tls_settings
from vard_http._dial.validity import first_to_expire
from vard_http._listener.tls import TlsContexts, TlsError

pytestmark = pytest.mark.ci

SITE = Path("site")
HOSTS = {"a": "10.0.0.1", "no": "fd00::", "010": "db.example"}
"""YAML would read two of these names as a Boolean and a number."""


@pytest.fixture(autouse=True)
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    members = [f"--member={name}={host},lb.example" for name, host in HOSTS.items()]
    assert main(["init", *members, "--days=5"]) == 0
    assert main(["issue", "shop"]) == 0


def files():
    return {path: path.is_file() and path.read_bytes() for path in Path().rglob("*")}


def strict(purpose, stem, ca):
    context = ssl.create_default_context(purpose, cafile=Path(stem).with_name(ca))
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_cert_chain(f"{stem}.pem", f"{stem}-key.pem")
    return context


def connect(server, client, host, ca="ca.pem"):
    handshake(
        strict(ssl.Purpose.CLIENT_AUTH, server, ca),
        strict(ssl.Purpose.SERVER_AUTH, client, ca),
        host,
    )


def test_old_and_renewed_certificates_pass_strict_checks_in_any_combination():
    shutil.copytree(SITE, "old")
    before = files()
    assert main(["renew"]) == 0
    for path in SITE.rglob("*.p*"):
        assert (path.read_bytes() == before[path]) == path.name.endswith("-key.pem")
    assert first_to_expire((SITE / "a/a.pem").read_bytes()).remaining_seconds() > 364 * 86_400
    for one, other, name in itertools.product(("old", "site"), ("old", "site"), HOSTS):
        connect(f"{one}/{name}/{name}-peer", f"{other}/a/a-peer", HOSTS[name], "peer-ca.pem")
        for host in (HOSTS[name], "lb.example", "localhost"):
            connect(f"{one}/{name}/{name}", f"{other}/shop/shop", host)


def test_a_member_keeps_hourly_backups_for_a_day():
    config = read_config(SITE / "a/vard-http.yaml")
    assert config.backup_dir
    assert (config.backup_interval, config.backup_keep) == (3600 * 10**9, 24)


def test_a_clients_certificate_is_not_a_peers():
    shutil.copy(SITE / "ca/peer-ca.pem", SITE / "admin")
    with pytest.raises(ssl.SSLCertVerificationError):
        connect("site/a/a-peer", "site/admin/admin", HOSTS["a"], "peer-ca.pem")


def test_only_the_owner_has_access_and_the_keys_of_the_cas_are_in_one_folder():
    assert {path.stat().st_mode & 0o777 for path in files()} == {0o600, 0o700}
    for key in SITE.glob("ca/*-key.pem"):
        assert list(files().values()).count(key.read_bytes()) == 1


def test_a_new_member_is_listed_everywhere_and_edits_stay():
    with (SITE / "a/vard-http.yaml").open("a") as file:
        file.write("bcrypt-cost: 5\n")
    assert main(["add-member", "d=[::1]:3000"]) == 0
    for name in (*HOSTS, "d"):
        config = read_bundle(SITE / name).config
        assert config.name == name
        assert list(config.initial_cluster["d"]) == ["https://[::1]:3001"]
        assert config.initial_cluster_state == ("existing" if name == "d" else "new")
    assert read_bundle(SITE / "a").config.bcrypt_cost == 5
    assert "https://[::1]:3000" in (SITE / "shop/env").read_text()


def test_renewal_keeps_added_cas_and_names_missing_folders(capsys):
    bundle = SITE / "a/ca.pem"
    other = trustme.CA().cert_pem
    other.write_to_path(bundle, append=True)
    shutil.rmtree(SITE / "shop")
    assert main(["renew"]) == 0
    assert bundle.read_bytes() == (SITE / "ca/ca.pem").read_bytes() + other.bytes()
    assert "site/shop is missing" in capsys.readouterr().err


@pytest.mark.parametrize(("shell", "folder"), [("sh", "site/admin"), ("bash", "it's $moved")])
def test_env_names_the_files_beside_it(shell, folder):
    (SITE / "admin").rename(folder)
    command = [shell, "-euc", '. "$1/env"; cd /; cat "$ETCDCTL_CERT"', shell, folder]
    assert subprocess.check_output(command) == Path(folder, "admin.pem").read_bytes()


def test_bad_input_is_named_and_changes_nothing(capsys):
    names = ("../x", "a b", "", "é", "x" * 65, "CA", "admin", "root", "x\ny")
    hosts = ("", "0.0.0.0", "10.0.0.256", "h:443", "h:65534", "https://h", "h\t", "h,y=i", "::1%lo")
    members = [*(f"{name}=h" for name in names), *(f"x={host}" for host in hosts)]
    commands = [
        *(["init", "--out=new", "--member", member] for member in members),
        *(["add-member", each] for each in (*members, "a=h", "shop=h", "x=10.0.0.1:2381")),
        *(["issue", name] for name in (*names, "shop", "A") if name),
        ["init", "--member=x=h"],
        ["renew", "--site=site/a"],
        ["renew"],
    ]
    (SITE / "shop/shop-key.pem").write_text("damaged")
    before = files()
    for command in commands:
        assert main(command) == 1, command
        (line,) = capsys.readouterr().err.splitlines()
        assert line.startswith(f"vard-http {command[0]}: ")
    assert files() == before


def test_files_may_be_saved_on_windows():
    expected = read_bundle(SITE / "a").text.splitlines()
    for path in (*SITE.glob("ca/*"), *SITE.glob("a/*"), SITE / "admin/p12-password"):
        path.write_text(path.read_text(), "utf-8-sig", newline="\r\n")
    assert main(["renew"]) == 0
    assert read_bundle(SITE / "a").text.splitlines() == expected


def test_a_members_configuration_may_be_in_utf_16():
    expected = read_bundle(SITE / "a").text
    path = SITE / "a/vard-http.yaml"
    path.write_text(path.read_text(), "utf-16")
    assert read_bundle(SITE / "a").text == expected


@pytest.mark.parametrize("name", ["ca/ca.pem", "a/a.pem", "a/ca.pem", "admin/p12-password"])
def test_renewal_names_a_file_in_another_encoding_and_changes_nothing(name, capsys):
    (SITE / name).write_text((SITE / name).read_text(), "utf-16")
    before = files()
    assert main(["renew"]) == 1
    assert f"{name} is not text in UTF-8" in capsys.readouterr().err
    assert files() == before


@pytest.mark.parametrize("name", ["a/a.pem", "a/a-peer.pem", "admin/admin.pem"])
def test_renewal_keeps_the_certificates_of_another_ca(name, capsys):
    trustme.CA().issue_cert("a").cert_chain_pems[0].write_to_path(SITE / name)
    before = files()
    assert main(["renew"]) == 1
    assert f"{name} is from another CA" in capsys.readouterr().err
    assert files() == before


def test_renewal_replaces_a_lost_admin_folder():
    before = set(files())
    shutil.rmtree(SITE / "admin")
    (SITE / "admin").mkdir()
    assert main(["renew"]) == 0
    assert set(files()) == before
    connect("site/a/a", "site/admin/admin", "localhost")


@pytest.mark.parametrize("command", ["init --out=new --member=x=h", "issue x", "add-member x=h"])
def test_a_command_can_be_repeated_after_a_failure_at_any_point(command):
    Path("new").mkdir()
    before = files()
    for successes in range(100):
        outcomes = itertools.chain([None] * successes, [OSError("full")], itertools.repeat(None))
        with mock.patch("os.fsync", side_effect=outcomes):
            if main(command.split()) == 0:
                break
        assert files() == before
    assert files() != before


def replace_certificate(stem, ca, host, usages=("SERVER_AUTH", "CLIENT_AUTH")):
    """Issues a certificate for an existing key, as the operator's own CA would."""
    key = certificates.load_key(SITE / f"{stem}-key.pem")
    template = ca.issue(key, "a", 5, [host])
    builder = certificates._builder(key, template.subject, 5, is_ca=False)
    names = template.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    allowed = x509.ExtendedKeyUsage([getattr(x509.ExtendedKeyUsageOID, each) for each in usages])
    builder = builder.add_extension(names, False).add_extension(allowed, False)
    signed = certificates._sign(builder, ca.certificate.subject, ca.key)
    (SITE / f"{stem}.pem").write_bytes(certificates.encode_certificate(signed))


def use_own_ca():
    ca = certificates.Authority.create("own")
    for stem, trusted in (("a/a", "a/ca.pem"), ("a/a-peer", "a/peer-ca.pem")):
        replace_certificate(stem, ca, HOSTS["a"])
        (SITE / trusted).write_bytes(certificates.encode_certificate(ca.certificate))
    return ca


@pytest.mark.parametrize(
    ("stem", "fault"),
    [
        ("a-peer", {"usages": ["SERVER_AUTH"]}),
        ("a-peer", {"usages": ["CLIENT_AUTH"]}),
        ("a-peer", {"host": "10.0.0.2"}),
        ("a-peer", {"ca": certificates.Authority.create("other")}),
        ("a", {"usages": ["CLIENT_AUTH"]}),
        ("a", {"host": "10.0.0.2"}),
    ],
)
def test_a_certificate_that_would_be_rejected_is_not_installed(stem, fault):
    good = {"ca": use_own_ca(), "host": HOSTS["a"]}
    read_bundle(SITE / "a")
    replace_certificate(f"a/{stem}", **good | fault)
    with pytest.raises(DeployError, match=f"would reject {stem}.pem"):
        read_bundle(SITE / "a")


def test_a_new_peer_ca_must_be_trusted_first(monkeypatch):
    use_own_ca()
    config = read_bundle(SITE / "a").config
    monkeypatch.chdir(SITE / "a")
    installed = Path("../no/peer-ca.pem")
    with pytest.raises(DeployError, match="first append the new one"):
        check_against_installed(config, str(installed))
    installed.write_text(installed.read_text() + Path("peer-ca.pem").read_text())
    check_against_installed(config, str(installed))


def test_an_unused_ca_signs_nothing(capsys):
    ca = use_own_ca()
    assert main(["issue", "app"]) == 1
    assert "your own CA" in capsys.readouterr().err
    assert main(["add-member", "d=h"]) == 0
    for stem in ("d/d", "d/d-peer"):
        with pytest.raises(OSError, match=f"{stem[2:]}.pem"):
            read_bundle(SITE / "d")
        replace_certificate(stem, ca, "h")
    read_bundle(SITE / "d")


def test_a_validity_that_apple_rejects_is_named(capsys):
    for days in (824, 825):
        assert main(["renew", f"--days={days}"]) == 0
        assert ("macOS" in capsys.readouterr().err) == (days == 825)


def test_a_near_miss_in_the_plan_is_understood_or_named():
    path = SITE / "ca/site.yaml"
    clean = path.read_text()
    expected = msgspec.yaml.decode(clean, type=Plan)
    for match in re.finditer(r"(?m)(?:(\w+): |- )([\w.-]+)$", clean):
        field, value = match.groups()
        misses = [f'"{value}"', f"{value} "]
        if field != "user":  # Any text can be a common name.
            misses += ["", f"https://{value}", f"{value}, x", f"{value}:2379"]
        if field in ("host", None):
            misses.append(value.upper())
        for miss in misses:
            path.write_text(clean[: match.start(2)] + json.dumps(miss) + clean[match.end(2) :])
            try:
                with changing_site(SITE, 1) as site:
                    outcome = site._plan == expected
            except DeployError as error:
                outcome = repr(miss) in str(error) or f".{field}" in str(error)
            assert outcome, (field, miss)


def test_a_start_in_another_folder_says_so():
    with pytest.raises(TlsError, match="start in its folder"):
        TlsContexts(peer_tls_settings(read_bundle(SITE / "a").config))


@pytest.mark.parametrize("moved", [["a"], list(HOSTS)])
def test_renewal_fails_without_a_members_folder(moved, capsys):
    for name in moved:
        (SITE / name).rename(name)
    before = files()
    assert main(["renew"]) == 1
    assert "site/a is missing" in capsys.readouterr().err
    assert files() == before


@pytest.mark.parametrize(
    ("right", "wrong", "lost"),
    [("db.example", "db.exmaple", "db.example"), ("user: shop", "user: shpo", "CN=shop")],
)
def test_renewal_names_what_a_certificate_would_lose(right, wrong, lost, capsys):
    plan = SITE / "ca/site.yaml"
    plan.write_text(plan.read_text().replace(right, wrong))
    before = files()
    assert main(["renew"]) == 1
    assert f"loses {lost}." in capsys.readouterr().err
    assert files() == before
    assert main(["renew", "--drop-names"]) == 0
    assert main(["renew"]) == 0


@pytest.mark.parametrize("is_intermediate", [True, False])
def test_renewal_signs_with_the_operators_ca_and_keeps_it(is_intermediate):
    root = trustme.CA()
    own = root.create_child_ca() if is_intermediate else root
    own.cert_pem.write_to_path(SITE / "ca/ca.pem")
    own.private_key_pem.write_to_path(SITE / "ca/ca-key.pem")
    for name in (*HOSTS, "admin", "shop"):
        (SITE / name / f"{name}.pem").unlink()
        root.cert_pem.write_to_path(SITE / name / "ca.pem")
        root.cert_pem.write_to_path(SITE / name / "root.pem")
    for _ in range(2):
        assert main(["renew"]) == 0
        assert (SITE / "ca/ca.pem").read_bytes() == own.cert_pem.bytes()
        connect("site/a/a", "site/shop/shop", "localhost", "root.pem")


def use_intermediate_ca():
    """Puts a bundle with an intermediate CA, its root and its key into the site."""
    root = trustme.CA()
    own = root.create_child_ca()
    bundle = own.cert_pem.bytes() + root.cert_pem.bytes() + own.private_key_pem.bytes()
    for file in ("ca.pem", "ca-key.pem"):
        (SITE / "ca" / file).write_bytes(bundle)
    for name in (*HOSTS, "admin", "shop"):
        (SITE / name / f"{name}.pem").unlink()


def test_only_certificates_are_copied_from_a_bundle():
    use_intermediate_ca()
    for command in (["renew"], ["issue", "web"], ["add-member", "d=10.0.0.4"]):
        assert main(command) == 0
    with (SITE / "a/peer-ca.pem").open("wb") as file:
        foreign = trustme.CA()
        file.write(foreign.cert_pem.bytes() + foreign.private_key_pem.bytes())
    assert main(["add-member", "e=10.0.0.5"]) == 0
    with_key = {path for path in SITE.glob("*/*ca.pem") if b"PRIVATE" in path.read_bytes()}
    assert with_key == {SITE / "ca/ca.pem", SITE / "a/peer-ca.pem"}


def test_renewal_gives_existing_clients_the_root_once():
    use_intermediate_ca()
    for _ in range(2):
        assert main(["renew"]) == 0
        member = strict(ssl.Purpose.CLIENT_AUTH, "site/a/a", "ca.pem")
        member.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as a member does
        handshake(member, strict(ssl.Purpose.SERVER_AUTH, "site/shop/shop", "ca.pem"), "localhost")
        assert (SITE / "shop/ca.pem").read_text().count("BEGIN") == 3  # with the site's first CA


def test_no_member_trusts_the_root_above_the_ca():
    use_intermediate_ca()
    _, root = x509.load_pem_x509_certificates((SITE / "ca/ca.pem").read_bytes())
    for command in (["renew"], ["add-member", "d=10.0.0.4"]):
        assert main(command) == 0
    for name in (*HOSTS, "d"):
        assert root not in x509.load_pem_x509_certificates((SITE / name / "ca.pem").read_bytes())


def test_renewal_says_that_the_ca_expires_sooner(capsys):
    use_intermediate_ca()
    own = x509.load_pem_x509_certificate((SITE / "ca/ca.pem").read_bytes())
    with mock.patch.object(certificates, "datetime", wraps=datetime) as clock:
        clock.now.return_value = own.not_valid_after_utc - timedelta(days=10)
        assert main(["renew"]) == 0
    assert "Renewed site/a for 10 days, until its CA expires." in capsys.readouterr().out
