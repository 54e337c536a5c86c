"""Every reader of a secret, with every way of saving it, gets the secret or names the cause."""

import contextlib
import io
import os
import re
from pathlib import Path
from unittest import mock

import click
import pyrage
import pytest
import trustme
from cryptography.hazmat.primitives.serialization import pkcs12

from tests.harness.clients.vardctl import gateway_settings, run_vard_http
from vard_http._api.v3.backend.tokens import make_tokens
from vard_http._backup import options
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.encryption import Identities, Recipients
from vard_http._backup.locations.s3 import Bucket
from vard_http._config import ConfigError, load
from vard_http._server.first_start import read_root_password
from vard_http._util.invisible import clean_variables
from vard_http._vardctl.output import console
from vard_http._vardctl.session import Options, Session
from vard_http.client import Tls

PASSWORD = "sé cret"
BOM = "\N{BYTE ORDER MARK}"

WAYS = {
    "as it is": (lambda text: text.encode(), None),
    "final line break": (lambda text: f"{text}\n".encode(), "line break"),
    "carriage return": (lambda text: f"{text}\r".encode(), "carriage return"),
    "CRLF": (lambda text: f"{text}\n".replace("\n", "\r\n").encode(), "line break|carriage return"),
    "byte order mark": (lambda text: f"{BOM}{text}".encode(), "byte order mark"),
    "blank first line": (lambda text: f"\n{text}".encode(), "line break|empty"),
    "blank last lines": (lambda text: f"{text}\n \n\n".encode(), "line break"),
    "UTF-16": (lambda text: f"{text}\r\n".encode("utf-16"), "UTF-8"),
    "UTF-16 without a mark": (lambda text: f"{text}\r\n".encode("utf-16-be"), "UTF-8"),
}
"""Maps each way of saving to its function, and to the words that would name it as the cause."""


class Refused(Exception):
    """Holds what a command has printed about a secret."""


REFUSALS = (Refused, ConfigError, TransferError, OSError, console.CommandError, click.UsageError)


def saved_file(content):
    Path("secret").write_bytes(content)
    return "secret"


def saved_value(content):
    if b"\0" in content:
        raise Refused("no variable or argument can be in UTF-16, so it must be UTF-8")
    return content.decode()


def piped(content):
    return mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(content), "utf-8", newline="\n"))


def root_password_file(save, password=PASSWORD):
    flags = ["--enable-v2=false", f"--initial-root-password-file={saved_file(save(password))}"]
    assert read_root_password(load(flags, {})) == password


def gateway_password_file(save, password=PASSWORD):
    flags = ["--endpoints=a:1", "--user=u", f"--password-file={saved_file(save(password))}"]
    assert gateway_settings(flags)[0].password == password


def site_password_file(save):
    assert run_vard_http(["init", "--member=a=127.0.0.1"]).status == 0
    Path("site/admin/p12-password").write_bytes(save(PASSWORD))
    if (result := run_vard_http(["renew"])).status:
        raise Refused(result.err)
    pkcs12.load_pkcs12(Path("site/admin/admin.p12").read_bytes(), PASSWORD.encode())


def standby_password_variable(save):
    variables = {"VARD_STANDBY_PASSWORD": saved_value(save(PASSWORD))}
    config = load(["--standby-of=http://127.0.0.1:1", "--standby-user=u"], variables)
    assert config.standby_password == PASSWORD


def client_password_variable(save):
    value = saved_value(save(PASSWORD)).replace("\n \n", "\n\n")  # A space would belong to it.
    assert clean_variables({"ETCDCTL_PASSWORD": value}, ("ETCDCTL_",)) == {
        "ETCDCTL_PASSWORD": PASSWORD
    }


def vardctl_password_option(save):
    session = Session(Options(username="u", password=saved_value(save(PASSWORD))))
    with contextlib.redirect_stderr(io.TextIOWrapper(io.BytesIO(), "utf-8")) as errors:
        if session.credentials != ("u", PASSWORD):
            raise Refused(errors.buffer.getvalue().decode())


def vardctl_new_password_argument(save):
    assert console.require_password("u", saved_value(save(PASSWORD))) == PASSWORD


def vardctl_password_on_stdin(save):
    with piped(save(PASSWORD)):
        assert console.prompt_password("Password", "u") == PASSWORD


def backup_password_option(save):
    value = saved_value(save(PASSWORD))
    options.check_arguments(["--password", value])
    assert value == PASSWORD


def backup_password_on_stdin(save):
    def getpass(_prompt):
        """Reads as getpass does without a terminal."""
        return save(PASSWORD).decode().partition("\n")[0]

    with mock.patch("getpass.getpass", getpass):
        assert options.read_password("Password") == PASSWORD


def age_identity_file(save):
    text = f"# created: today\n{pyrage.x25519.Identity.generate()}"
    assert Identities([Path(saved_file(save(text)))])


def age_recipient(save):
    key = str(pyrage.x25519.Identity.generate().to_public())
    assert Recipients([saved_value(save(key))]).suffix


def jwt_key_file(save):
    key = saved_file(save(trustme.CA().private_key_pem.bytes().decode()))
    make_tokens(load([f"--auth-token=jwt,sign-method=ES256,priv-key={key}"], {}))


def ca_file(save):
    context = Tls(saved_file(save(trustme.CA().cert_pem.bytes().decode()))).context()
    assert len(context.get_ca_certs()) == 1


def certificate_and_key_file(save):
    text = trustme.CA().issue_cert("a").private_key_and_cert_chain_pem.bytes().decode()
    Tls(cert=saved_file(save(text))).context()


def use_bucket(**variables):
    """Sends one request to a mock of S3, which refuses all credentials but ID and SECRET."""
    from botocore.awsrequest import AWSResponse
    from botocore.httpsession import URLLib3Session

    environ = {
        "AWS_ENDPOINT_URL": "http://127.0.0.1:1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_CONFIG_FILE": os.devnull,
        **variables,
    }
    bucket = Bucket("bucket", "")

    def respond(_session, request):
        credentials = bucket._client._get_credentials()
        is_known = (credentials.access_key, credentials.secret_key) == ("ID", "SECRET")
        body = b"" if is_known else b"<Error><Code>SignatureDoesNotMatch</Code></Error>"
        raw = mock.Mock(stream=lambda: [body])
        return AWSResponse(request.url, 204 if is_known else 403, {}, raw)

    with (
        mock.patch.dict(os.environ, environ, clear=True),
        mock.patch.object(URLLib3Session, "send", respond),
    ):
        bucket.call("delete_object", "name")


AWS_FILE = "[default]\naws_access_key_id = ID\naws_secret_access_key = SECRET"


def aws_credentials_file(save):
    use_bucket(AWS_SHARED_CREDENTIALS_FILE=saved_file(save(AWS_FILE)))


def aws_config_file(save):
    use_bucket(AWS_CONFIG_FILE=saved_file(save(AWS_FILE)))


def aws_key_id_variable(save):
    use_bucket(AWS_ACCESS_KEY_ID=saved_value(save("ID")), AWS_SECRET_ACCESS_KEY="SECRET")


def aws_secret_variable(save):
    use_bucket(AWS_ACCESS_KEY_ID="ID", AWS_SECRET_ACCESS_KEY=saved_value(save("SECRET")))


READERS = (
    root_password_file,
    gateway_password_file,
    site_password_file,
    standby_password_variable,
    client_password_variable,
    vardctl_password_option,
    vardctl_new_password_argument,
    vardctl_password_on_stdin,
    backup_password_option,
    backup_password_on_stdin,
    age_identity_file,
    age_recipient,
    jwt_key_file,
    ca_file,
    certificate_and_key_file,
    aws_credentials_file,
    aws_config_file,
    aws_key_id_variable,
    aws_secret_variable,
)


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("reader", READERS)
def test_a_secret_is_read_clean_or_the_cause_is_named(reader, way):
    save, cause = WAYS[way]
    try:
        reader(save)
    except REFUSALS as error:
        message = str(error)
    else:
        return
    assert cause, message
    assert re.search(cause, message)
    assert not re.search(r"cret|SECRET\b|[a-z]Error", message.replace("secret", ""))


@pytest.mark.parametrize("reader", [root_password_file, gateway_password_file])
def test_spaces_at_the_ends_belong_to_a_password(reader):
    reader(WAYS["CRLF"][0], f" {PASSWORD} ")


@pytest.mark.parametrize("reader", [root_password_file, gateway_password_file, site_password_file])
def test_a_password_file_with_two_lines_is_refused(reader):
    with pytest.raises(REFUSALS, match="several lines"):
        reader(lambda text: f"root\n{text}\n".encode())


def test_the_gateway_warns_of_spaces_at_the_ends_of_its_password(capsys):
    gateway_password_file(str.encode, f"{PASSWORD} ")
    assert "ends with white space" in capsys.readouterr().err
