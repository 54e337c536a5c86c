"""Backs up real members to SeaweedFS, and checks what errors reveal."""

import http.server
import json
import os
import re
import shutil
import subprocess
import threading
from datetime import UTC, datetime
from fnmatch import fnmatch
from unittest import mock

import pytest
from botocore.client import BaseClient
from botocore.exceptions import ClientError
from botocore.response import StreamingBody

from loadtest.s3 import ACCESS_KEY, BUCKET, SECRET_KEY, aws_environment, find_weed, running_s3
from tests.harness.clients import v3, vardctl
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.paths import DOCS
from tests.harness.samples.backups_0_8 import SAMPLES
from tests.harness.servers import processes
from tests.harness.servers.backups import (
    fetch,
    inspect,
    keys,
    metric,
    new_key,
    put,
    rejection,
    restored,
    ship,
    wait_until_shipped,
)
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import start_server
from tests.harness.servers.transfers import cluster_created_by, run
from tests.harness.waiting import wait_until
from vard_http._backup.download import NoBackupEndpoint
from vard_http._backup.locations import s3 as s3_location
from vard_http._backup.locations.address import open_location
from vard_http._backup.locations.encryption import Recipients
from vard_http._backup.locations.s3 import PART_BYTES
from vard_http._backup.locations.transfer import Destination

URL = f"s3://{BUCKET}"


@pytest.fixture(scope="module")
def s3():
    if not find_weed() or not shutil.which("age"):
        pytest.skip("needs SeaweedFS and age: make system-deps")
    leases = []

    def take_port():
        leases.append(lease_port())
        return leases[-1].port

    with running_s3(take_port) as client:
        yield client
    for lease in leases:
        lease.release()


@pytest.mark.ci
def test_a_cluster_comes_back_from_an_encrypted_bucket(s3, tmp_path):
    location = f"{URL}/a b/continuous"
    flags = [f"--backup-recipient={new_key(tmp_path / name)}" for name in ("one", "two")]
    with running_cluster(
        "vard", 3, [*flags, f"--backup-dir={location}", "--backup-continuous"]
    ) as old:
        wait_until_shipped(old.leader().endpoint.client_url)
        revision = v3.put(old.leader(), "k", "good value")
        old.leader().kill()
        leader = old.leader()
        v3.put(leader, "k", "mistake")
        wait_until_shipped(leader.endpoint.client_url)
    bucket = open_location(location)
    plain = b""
    for file in bucket.files():
        stored = bucket.open(file.name).read()
        assert b"good value" not in stored
        plain += subprocess.check_output(["age", "-d", "-i", tmp_path / "one"], input=stored)
    assert b"good value" in plain
    (report,) = inspect(location)["backups"]
    assert (report["revision"], report["verified"], len(report["restorable"])) == (3, False, 1)
    options = ["--identity", tmp_path / "two", "--to-revision", revision]
    options += ["--bump-revision=1000", "--mark-compacted"]
    with cluster_created_by(3, "restore", location, *options) as new:
        assert [v3.get(server, "k") for server in new.servers] == ["good value"] * 3
        assert v3.put(new.leader(), "k", "next") == revision + 1001


def test_scheduled_and_manual_backups_go_to_a_bucket(s3, tmp_path):
    flags = [f"--backup-dir={URL}/scheduled", "--backup-interval=300ms", "--backup-keep=2"]
    with start_server("vard", flags) as server:
        v3.put(server, "k", "v")
        recipient = new_key(tmp_path / "key")
        for address in (f"{URL}/manual/", f"{URL}/one"):
            result = vardctl.run(server, "backup", "--recipient", recipient, address)
            assert "at revision 2, v2 index" in result.err
            assert restored(address, "--identity", tmp_path / "key")["revision"] == 2
        written = server.log().count("backup written")
        wait_until(lambda: server.log().count("backup written") > written + 3)
    assert inspect(f"{URL}/scheduled")["backups"][0]["files"] <= 3
    assert restored(f"{URL}/scheduled")["revision"] == 2


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_an_interrupted_upload_leaves_nothing(is_encrypted, s3, tmp_path):
    def parts():
        yield bytes(2 * PART_BYTES)
        raise TimeoutError

    location = open_location(f"{URL}/interrupted")
    recipients = Recipients([new_key(tmp_path / "key")] if is_encrypted else [])
    with pytest.raises(TimeoutError):
        Destination(location, recipients).store("file", parts())
    assert not any(location.files())
    assert not s3.list_multipart_uploads(Bucket=BUCKET).get("Uploads")


def test_only_own_unfinished_uploads_are_discarded(s3):
    location = open_location(f"{URL}/killed")
    data = os.urandom(PART_BYTES + 1)
    uploads = {name: location.create(name) for name in ("ours-1", "theirs-1")}
    for upload in uploads.values():
        upload.write(data)
    location.discard_unfinished("ours-")
    uploads["theirs-1"].publish()
    assert location.open("theirs-1").read() == data
    assert not s3.list_multipart_uploads(Bucket=BUCKET).get("Uploads")


def reject_requests(monkeypatch, error_code):
    """`error_code(operation, arguments)` adds the behaviour of AWS that SeaweedFS lacks."""
    call = BaseClient._make_api_call

    def guarded(client, operation, arguments):
        if code := error_code(operation, arguments):
            raise ClientError({"Error": {"Code": code}}, operation)
        return call(client, operation, arguments)

    monkeypatch.setattr(BaseClient, "_make_api_call", guarded)


def test_the_manuals_policy_is_enough(s3, member, monkeypatch):
    page = (DOCS / "guides/backups.md").read_text()
    policy = json.loads(re.search(r'(?s)\{"Version".*?\n\n', page)[0])
    is_reader = False
    actions = {"ListObjectsV2": "ListBucket", "ListMultipartUploads": "ListBucketMultipartUploads"}

    def error_code(operation, arguments):
        action = f"s3:{actions.get(operation, operation)}"
        if is_reader and action not in ("s3:ListBucket", "s3:GetObject"):
            return "AccessDenied"
        resource = "/".join(filter(None, ["arn:aws:s3:::BUCKET", arguments.get("Key")]))
        for each in policy["Statement"]:
            prefix = each["Condition"]["StringLike"]["s3:prefix"] if "Condition" in each else "*"
            if (
                action in each["Action"]
                and fnmatch(resource, each["Resource"])
                and fnmatch(arguments.get("Prefix", ""), prefix)
            ):
                return None
        return "AccessDenied"

    reject_requests(monkeypatch, error_code)
    location = f"{URL}/PREFIX"
    with member(backup_dir=location, backup_interval="100ms", backup_keep=1) as server:
        ship(server, "ab")
        wait_until(lambda: not any("-r1-" in file.name for file in open_location(location).files()))
        run("backup", "--endpoint", server.endpoint, location)
        assert not metric(server.endpoint, "failures_total")
    is_reader = True
    assert keys(location) == "ab"
    assert all(report["verified"] for report in inspect(location)["backups"])
    assert "AccessDenied" in rejection(f"{URL}/other")


def test_a_manual_backup_does_not_take_the_name_of_a_location(s3, member):
    location = f"{URL}/prod.example"
    with member(backup_dir="", backup_continuous=False) as server:
        assert f"{location}/manual-" in run("backup", "--endpoint", server.endpoint, location)
        run("backup", "--endpoint", server.endpoint, f"{location}.backup")
    assert s3.head_object(Bucket=BUCKET, Key="prod.example.backup")
    with member(backup_dir=location) as server:
        ship(server, "a")
    assert keys(location) == "a"


def test_a_snapshot_of_etcd_does_not_take_the_name_of_a_location(s3, member):
    with member(backup_dir="", backup_continuous=False) as server:
        as_etcd = NoBackupEndpoint("404", server.endpoint)
        with mock.patch("vard_http._backup.download.download_backup", side_effect=as_etcd):
            arguments = ["--endpoints", server.endpoint, "backup", f"{URL}/etcd"]
            assert "needs a file name" in run_with_environment(arguments, dict(os.environ)).err


def test_a_location_wins_over_an_object_of_its_name(s3):
    files = sorted((SAMPLES / "plain").iterdir())
    s3.put_object(Bucket=BUCKET, Key="both", Body=files[0].read_bytes())
    assert keys(f"{URL}/both") == ""
    with mock.patch("vard_http._backup.locations.s3._SERVERS_THAT_LIST_ALL", ()):
        assert "may hide newer backups" in run("inspect", f"{URL}/both", status=1)
        assert "may hide newer backups" in rejection(f"{URL}/both")
    for file in files:
        s3.put_object(Bucket=BUCKET, Key=f"both/{file.name}", Body=file.read_bytes())
    assert keys(f"{URL}/both") == "abc"


def test_archived_objects_block_only_what_needs_them(s3, member, monkeypatch):
    location = f"{URL}/glacier"
    with member(backup_dir=location) as server:
        run("backup", "--endpoint", server.endpoint, location)
        ship(server, "a")
    for name in ("old.backup", "notes"):
        s3.put_object(Bucket=BUCKET, Key=f"glacier/{name}", Body=b"x")
    archived = "manual|old|notes"
    reject_requests(
        monkeypatch,
        lambda _, request: re.search(archived, request.get("Key", "")) and "InvalidObjectState",
    )
    assert keys(location) == "a"
    assert inspect(location, status=1)["backups"][0]["verified"]
    archived = "full"
    label = inspect(location, status=1)["backups"][0]["timeline"]
    assert "from its archive" in rejection(location, "--cluster", label)


def test_a_download_resumes_while_it_makes_progress(s3, monkeypatch):
    data = os.urandom(5_500_000)
    s3.put_object(Bucket=BUCKET, Key="download", Body=data)
    read = StreamingBody.read

    def breaking(body, size):
        if limit <= body.tell() < int(body._content_length):
            raise ConnectionResetError
        return read(body, size)

    monkeypatch.setattr(StreamingBody, "read", breaking)
    limit = 1
    assert open_location(URL).open("download").read() == data
    limit = 0
    with pytest.raises(OSError, match="ConnectionResetError"):
        open_location(URL).open("download").read()


@pytest.mark.ci
def test_a_deleted_bucket_is_no_backup(s3, member, monkeypatch):
    with member(backup_dir=f"{URL}/deleted") as server:
        ship(server, "a")
        with monkeypatch.context() as patch:
            reject_requests(patch, lambda *_: "NoSuchBucket")
            wait_until(lambda: metric(server.endpoint, "failing"))
            assert metric(server.endpoint, "age_seconds") == float("inf")
        wait_until_shipped(server.endpoint)


def test_a_rotated_credentials_file_is_read_again(s3, tmp_path, monkeypatch):
    file = tmp_path / "credentials"
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    location = open_location(URL)
    file.write_text(f"[default]\naws_access_key_id={ACCESS_KEY}\naws_secret_access_key=expired")
    with pytest.raises(OSError, match="SignatureDoesNotMatch"):
        location.stat("ready")
    file.write_text(file.read_text().replace("expired", SECRET_KEY))
    assert location.stat("ready")


def test_sts_gets_the_region(rejecting_store, tmp_path):
    (tmp_path / "token").write_text("token")
    del os.environ["AWS_ACCESS_KEY_ID"]
    os.environ["AWS_REGION"] = "eu-north-1"
    os.environ["AWS_ROLE_ARN"] = "arn:aws:iam::000000000000:role/backup"
    os.environ["AWS_WEB_IDENTITY_TOKEN_FILE"] = str(tmp_path / "token")
    spy = mock.patch.object(
        BaseClient, "_make_api_call", autospec=True, side_effect=BaseClient._make_api_call
    )
    with spy as call:
        run("inspect", URL, status=1)
    client, operation, _ = call.call_args.args
    assert (operation, client.meta.region_name) == ("AssumeRoleWithWebIdentity", "eu-north-1")


def test_parts_are_equal_up_to_70_gib_and_hold_400():
    sizes = list(map(s3_location._part_bytes, range(10_000)))
    assert sizes.count(PART_BYTES) * PART_BYTES > 70 << 30
    assert sum(sizes) > 400 << 30


class QuotingHandler(http.server.BaseHTTPRequestHandler):
    """Rejects every request, and quotes its headers as AWS does for a wrong signature."""

    def do_GET(self):
        self.send_response(403)
        self.end_headers()
        body = f"<Error><Code>SignatureDoesNotMatch</Code><Message>{self.headers}</Message></Error>"
        self.wfile.write(body.encode())

    do_PUT = do_POST = do_GET

    def log_message(self, *_):
        pass


@pytest.fixture
def rejecting_store():
    """Serves as both the S3 endpoint and the metadata service."""
    with http.server.HTTPServer(("127.0.0.1", 0), QuotingHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with aws_environment(f"http://127.0.0.1:{server.server_port}"):
            yield
        server.shutdown()


@pytest.mark.ci
def test_credentials_appear_nowhere(rejecting_store):
    os.environ["AWS_SESSION_TOKEN"] = "session-token"
    flags = [f"--backup-dir={URL}/x", "--backup-continuous", "--log-level=debug"]
    with processes.Server("vard", extra_flags=flags) as server:
        server.spawn()
        wait_until(lambda: "it cannot be read" in server.log())
        for server.extra_flags in ([], flags):
            server.restart()
        url = server.endpoint.client_url
        wait_until(lambda: metric(url, "failing"))
        texts = [server.log(), fetch(f"{url}/metrics"), run("inspect", URL, status=1)]
        assert all("SignatureDoesNotMatch" in text for text in texts)
        texts.append(fetch(f"{url}/debug/vars"))
    texts.append(run("inspect", f"s3://{ACCESS_KEY}:{SECRET_KEY}@{BUCKET}/x", status=1))
    for secret in (ACCESS_KEY, SECRET_KEY, "session-token"):
        assert secret not in "".join(texts)


def test_a_missing_extra_is_named(rejecting_store, monkeypatch):
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    assert "vard-http[s3]" in run("inspect", URL, status=1)


@pytest.mark.parametrize("storage_class", ["STANDARD_IA", "GLACIER"])
@pytest.mark.parametrize("is_continuous", [False, True])
def test_backups_expire_in_any_storage_class(
    s3, member, storage_class, is_continuous, tmp_path, monkeypatch
):
    send = BaseClient._make_api_call

    def move_all_but_the_newest(client, operation, request):
        response = send(client, operation, request)
        fulls = [each for each in response.get("Contents", ()) if ".backup" in each["Key"]]
        for each in fulls[:-1]:
            each.update(StorageClass=storage_class, LastModified=datetime.now(UTC))
        return response

    def names():
        put(server, "k")
        return [file.name for file in open_location(location).files() if ".backup" in file.name]

    monkeypatch.setattr(BaseClient, "_make_api_call", move_all_but_the_newest)
    location = f"{URL}/{storage_class}-{is_continuous}"
    with member(
        backup_dir=location,
        backup_continuous=is_continuous,
        backup_interval="300ms",
        backup_keep=3,
        backup_recipient=new_key(tmp_path / "key"),
    ) as server:
        wait_until(names)
        oldest = names()[0]
        wait_until(lambda: oldest not in names())
        assert len(names()) >= 3
