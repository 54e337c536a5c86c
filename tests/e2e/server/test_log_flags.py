"""The flags for log output, format and level, on both etcd and vard_http."""

import json
import re
from pathlib import Path

import pytest

from tests.harness.servers.processes import Endpoint, Kind, Server, start_server
from tests.harness.waiting import wait_until

KINDS = ("vard", pytest.param("etcd", marks=pytest.mark.etcd))
PLAIN = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6} [CEWNID] \| [a-z/-]+: .*")


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
def test_the_default_format_is_capnslog(kind: Kind) -> None:
    with start_server(kind) as server:
        lines = [line for line in server.log().splitlines() if line[:1].isdigit()]
    assert lines
    assert all(PLAIN.fullmatch(line) for line in lines)


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
def test_zap_writes_json_to_all_outputs(kind: Kind, tmp_path: Path) -> None:
    path = tmp_path / "log"
    flags = ["--logger=zap", f"--log-outputs=stderr,{path}"]
    with start_server(kind, flags) as server:
        server.terminate()
        written = [line for line in server.log().splitlines() if line.startswith("{")]
        lines = [json.loads(line) for line in path.read_text().splitlines()]
    assert len(lines) == len(written) > 0
    for line in lines:
        assert list(line)[:2] == ["level", "ts"]
        assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}(Z|[+-]\d{4})", line["ts"])
        assert "msg" in line


@pytest.mark.parametrize("kind", KINDS)
def test_lines_below_the_level_are_left_out(kind: Kind) -> None:
    with start_server(kind, ["--log-level=error"]) as server:
        log = server.log()
    assert not re.search(r"^\S+ \S+ [WNID] \|", log, re.MULTILINE)


@pytest.mark.parametrize("kind", KINDS)
def test_an_unwritable_log_file_is_named_in_the_error(kind: Kind) -> None:
    with Server(kind, extra_flags=["--logger=zap", "--log-outputs=/nowhere/x"]) as server:
        server.spawn()
        assert server.wait_end() == 1
        reason = 'open sink "/nowhere/x": open /nowhere/x: no such file or directory'
        assert f"error verifying flags, {reason}. See" in server.log()


def test_a_member_of_another_cluster_logs_what_bitnami_waits_for() -> None:
    ours, theirs = Endpoint("ours"), Endpoint("theirs")
    cluster = f"ours={ours.peer_url},theirs={theirs.peer_url}"
    flags = ["--claim-version=3.6.5"]
    with (
        Server("vard", theirs, initial_cluster=cluster) as founder,
        Server("vard", theirs) as stranger,
        Server("vard", ours, initial_cluster=cluster, extra_flags=flags) as member,
    ):
        member.spawn()
        founder.spawn()
        wait_until(lambda: "ready to serve" in member.log(), "it has its data")
        founder.kill()
        stranger.start()
        wait_until(lambda: '"error":"cluster ID mismatch"' in member.log(), "it is rejected")
