"""Checks that a script needs only `--json` and exit statuses, on a member with TLS and auth."""

import json
import os
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.harness.clients.vardctl import documents_in, run, run_with_environment
from tests.harness.samples.kube_values import secret
from tests.harness.servers.processes import start_server
from tests.harness.servers.secure import Authority, secure_server
from tests.harness.servers.standby import client
from tests.harness.timeouts import TIMEOUT_SECONDS

pytestmark = pytest.mark.ci


def test_a_script_lists_members_users_history_and_backups_and_undoes_a_change(tmp_path):
    authority = Authority(tmp_path)
    server_flags = authority.client_flags(authority.issue("server", "127.0.0.1"))
    root = authority.issue("root")
    flags = [*server_flags, f"--trusted-ca-file={authority.ca_file}", "--bcrypt-cost=4"]
    backups = tmp_path / "backups"
    backups.mkdir()
    environment = {
        "XDG_CONFIG_HOME": str(tmp_path),
        "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.defpath}",
    }

    def call(line, status=0, stdin=""):
        """Returns the objects that a process has printed, which are all of its output."""
        process = subprocess.run(
            line.split(), input=stdin, capture_output=True, text=True, env=environment
        )
        assert process.returncode == status, process
        return documents_in(process.stdout)

    with secure_server(*flags) as server:
        tls = (
            f"--endpoints 127.0.0.1:{server.tls_port} --cacert {authority.ca_file}"
            f" --cert {root.cert_file} --key {root.key_file}"
        )
        connection = f"{tls} --user root --password secret"
        vardctl = f"vardctl {connection} --v3"

        # The prompt for the password must stay out of the JSON.
        assert call(f"vardctl {tls} auth setup --json --grant shop=/*", stdin="secret\n") == [{}]
        assert call(f"{vardctl} --json auth status") == [{"enabled": True}]
        assert call(f"vardctl {tls} --user root:wrong --v3 user list --json", status=1) == []

        [listed] = call(f"{vardctl} member list --json")
        assert [each["is_leader"] for each in listed["members"]] == [True]
        assert call(f"{vardctl} user list --json") == [{"users": ["root", "shop"]}]
        assert call(f"{vardctl} user get shop --json") == [{"name": "shop", "roles": ["shop"]}]

        started = datetime.now(UTC).replace(microsecond=0)
        call(f"{vardctl} --json put /app/port 8080")
        [saved] = call(f"vard-http --json backup {connection} {backups}")
        call(f"{vardctl} --json del /app/port")
        assert call(f"{vardctl} get /app/port --json", status=4) == []

        deletion, creation = call(f"{vardctl} history /app/port --json")
        assert (deletion["value"], creation["value"]) == (None, "8080")
        assert started <= datetime.fromisoformat(creation["time"]) <= datetime.now(UTC)

        [location] = call(f"vard-http inspect {backups} --json")
        assert [each["revision"] for each in location["backups"]] == [saved["revision"]]

        undo = f"{vardctl} undo /app/port@{creation['revision']} --json"
        call(undo, status=1)  # It was not confirmed.
        [undone] = call(f"{undo} --yes")
        assert undone["revision"] == creation["revision"]
        assert undone["plan"] == [{"action": "create", "key": "/app/port"}]
        [read] = call(f"{vardctl} get /app/port --json")
        assert read["node"]["value"] == "8080"


@pytest.fixture(scope="module")
def server():
    with start_server("vard", ["--history-exclude=", "--warning-unary-request-duration=1ns"]) as it:
        yield it


def test_times_are_in_rfc_3339_whatever_their_unit_was(server):
    started = datetime.now(UTC).replace(microsecond=0)
    for line in ("put timed 1", "del timed"):
        assert run(server, "--v3", *line.split()).status == 0

    def first(*words):
        return json.loads(run(server, "--json", "--v3", *words).out.splitlines()[0])

    for time in (first("history", "timed")["time"], first("slow")["requests"][0]["time"]):
        assert started <= datetime.fromisoformat(time) <= datetime.now(UTC)
    assert datetime.fromisoformat(first("du")["history_since"]) <= datetime.now(UTC)


def test_a_diff_in_json_shows_a_secret_only_on_request(server):
    with client(server) as v3:
        revision = v3.put("/registry/secrets/shop/database", secret("old"))
        v3.put("/registry/secrets/shop/database", secret("new"))
    diff = ("--json", "--v3", "diff", f"/registry/secrets@{revision}")
    hidden = {"key": "/registry/secrets/shop/database", "is_secret": True}
    assert json.loads(run(server, *diff).out) == hidden
    assert "is_secret" not in json.loads(run(server, *diff, "--show-secrets").out)


def test_json_wins_over_other_formats_or_fails(server, tmp_path):
    assert run(server, "set", "/k", "v").status == 0
    for line in ("-o extended get /k", "watchers -o simple", f"dump --v2 -o {tmp_path}/dump.yaml"):
        assert json.loads(run(server, "--json", *line.split()).out)
    for line in ("dump -f yaml", "dump -f yaml -o /dev/stdout", "get --decode /k"):
        result = run(server, "--json", *line.split())
        assert (result.status, result.out) == (1, "")


def test_output_json_is_as_it_was(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert "--format json" in run(server, "dump", "--v2", "-o", "json").err
    assert Path("json").exists()
    assert run_with_environment(["--version"], {}).out.endswith("\nAPI version: 2\n")
