"""Backs up real members to SeaweedFS, and checks what errors reveal."""

import http.server
import os
import shutil
import subprocess
import threading

import pytest

from loadtest.s3 import ACCESS_KEY, BUCKET, SECRET_KEY, aws_environment, find_weed, running_s3
from tests.backups.support import (
    fetch,
    inspect,
    metric,
    new_key,
    restored,
    wait_until,
    wait_until_shipped,
)
from tests.cluster.transfers import cluster_created_by, run
from tests.ctl import in_process
from tests.harness import v3
from tests.harness.cluster import running_cluster
from tests.harness.ports import lease_port
from tests.harness.processes import start_server
from vard_http.backup.places.address import open_place
from vard_http.backup.places.encryption import Recipients
from vard_http.backup.places.s3 import PART_BYTES
from vard_http.backup.places.transfer import Destination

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


def test_a_cluster_comes_back_from_an_encrypted_bucket(s3, tmp_path):
    place = f"{URL}/a b/continuous"
    flags = [f"--backup-recipient={new_key(tmp_path / name)}" for name in ("one", "two")]
    with running_cluster(
        "vard", 3, [*flags, f"--backup-dir={place}", "--backup-continuous"]
    ) as old:
        wait_until_shipped(old.leader().endpoint.client_url)
        revision = v3.put(old.leader(), "k", "good value")
        old.leader().kill()
        leader = old.leader()
        v3.put(leader, "k", "mistake")
        wait_until_shipped(leader.endpoint.client_url)
    bucket = open_place(place)
    plain = b""
    for file in bucket.files():
        stored = bucket.open(file.name).read()
        assert b"good value" not in stored
        plain += subprocess.check_output(["age", "-d", "-i", tmp_path / "one"], input=stored)
    assert b"good value" in plain
    (report,) = inspect(place)["backups"]
    assert (report["revision"], report["verified"], len(report["restorable"])) == (3, False, 1)
    options = ["--identity", tmp_path / "two", "--to-revision", revision]
    options += ["--bump-revision=1000", "--mark-compacted"]
    with cluster_created_by(3, "restore", place, *options) as new:
        assert [v3.get(server, "k") for server in new.servers] == ["good value"] * 3
        assert v3.put(new.leader(), "k", "next") == revision + 1001


def test_scheduled_and_manual_backups_go_to_a_bucket(s3, tmp_path):
    flags = [f"--backup-dir={URL}/scheduled", "--backup-interval=300ms", "--backup-keep=2"]
    with start_server("vard", flags) as server:
        v3.put(server, "k", "v")
        recipient = new_key(tmp_path / "key")
        for address in (f"{URL}/manual/", f"{URL}/one"):
            result = in_process.run(server, "backup", "--recipient", recipient, address)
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

    place = open_place(f"{URL}/interrupted")
    recipients = Recipients([new_key(tmp_path / "key")] if is_encrypted else [])
    with pytest.raises(TimeoutError):
        Destination(place, recipients).store("file", parts())
    assert not any(place.files())
    assert not s3.list_multipart_uploads(Bucket=BUCKET).get("Uploads")


def test_only_own_unfinished_uploads_are_discarded(s3):
    place = open_place(f"{URL}/killed")
    data = os.urandom(PART_BYTES + 1)
    uploads = {name: place.create(name) for name in ("ours-1", "theirs-1")}
    for upload in uploads.values():
        upload.write(data)
    place.discard_unfinished("ours-")
    uploads["theirs-1"].publish()
    assert place.open("theirs-1").read() == data
    assert not s3.list_multipart_uploads(Bucket=BUCKET).get("Uploads")


class QuotingHandler(http.server.BaseHTTPRequestHandler):
    """Rejects every request, and quotes its headers as AWS does for a wrong signature."""

    def do_GET(self):
        self.send_response(403)
        self.end_headers()
        body = f"<Error><Code>SignatureDoesNotMatch</Code><Message>{self.headers}</Message></Error>"
        self.wfile.write(body.encode())

    do_PUT = do_GET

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


def test_credentials_appear_nowhere(rejecting_store):
    os.environ["AWS_SESSION_TOKEN"] = "session-token"
    flags = [f"--backup-dir={URL}/x", "--backup-continuous", "--log-level=debug"]
    with start_server("vard", flags) as server:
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
