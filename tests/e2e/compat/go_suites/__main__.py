"""Runs etcd 3.4's Go tests against server processes instead of embedded servers.

    python -m tests.e2e.compat.go_suites                          # all, against vard-http
    python -m tests.e2e.compat.go_suites '^TestKV' --server etcd  # some, against etcd itself

It needs Go and Debian's golang-etcd-server-dev. `processes.go` replaces the part of etcd's
cluster.go that embeds servers. The output of each test and of its servers is saved in OUTPUT.

Tests that inspect etcd's memory or files are left out, and a few others fail. TestMemberPromote
runs a learner at an address other than the one in the log: etcd replicates over connections that
the learner opens, but vard_http sends entries only to the logged address. TestIssue2904 removes a
member without a quorum, and vard_http proposes nothing in that state. Most of the others also fail
against etcd processes, because they rely on the timing or the settings of an embedded server.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

GOPATH = Path("/usr/share/gocode")
SOURCE = GOPATH / "src/go.etcd.io/etcd"
SUITES = ("integration", "clientv3/integration")
VARD_HTTP = f"{sys.executable} -m vard_http"
OUTPUT = Path(tempfile.gettempdir(), "go-suites")

EXCLUDED_TESTS = re.compile(
    "Test(V3Corrupt|MaintenanceSnapshotErrorIn|TransferLeadershipW|MoveLeader$|LaunchDuplicate)"
)
"""Tests that write directly to etcd's database, or call server methods that have no RPC."""

REPLACED_FUNCTIONS = (
    "newLocalListener NewListenerWithAddr listenGRPC Launch Close Pause Resume "
    "InjectPartition RecoverPartition waitVersion"
)
"""processes.go provides these functions in place of those in cluster.go."""

LOG_TAIL_CHARACTERS = 20_000


def patch_cluster_go() -> str:
    """Returns etcd's cluster.go, changed to start processes instead of embedded servers."""
    text = (SOURCE / "integration/cluster.go").read_text()
    for name in REPLACED_FUNCTIONS.split():
        receiver = "" if name.startswith(("new", "New")) else r"\(\w \*(member|cluster)\) "
        if name == "Launch":  # `cluster` also has a Launch method, which must stay.
            receiver = r"\(m \*member\) "
        text, count = re.subn(rf"(?ms)^func {receiver}{name}\(.*?(^}}| }})\n", "", text)
        assert count == 1, name
    for old, new in {
        "*etcdserver.EtcdServer": "*process\n\tconfig memberConfig",
        "\tm := &member{}\n": "\tm := &member{config: mcfg}\n",
        '"unix"': '"http"',
        '"unixs"': '"https"',
        "= 10 * time.Millisecond\n\trequest": "= 50 * time.Millisecond\n\trequest",
    }.items():
        assert text.count(old) == 1, old
        text = text.replace(old, new)
    # Go rejects imports that only the removed functions used.
    imports, body = text.split("\n)\n", 1)
    lines = [line for line in imports.split("\n") if not is_unused_import(line, body)]
    return "\n".join(lines) + "\n)\n" + body


def is_unused_import(line: str, body: str) -> bool:
    """Returns whether `line` imports a package that `body` does not use."""
    match = re.fullmatch(r'\t(?:(\w+) )?"(?:.*/)?(\w+)"', line)
    return match is not None and not re.search(rf"\b{match[1] or match[2]}\.", body)


def build(suite: str, directory: Path) -> Path:
    """Compiles the tests of `suite`, and returns the path of the test binary."""
    package = SOURCE / "integration"
    (directory / "cluster.go").write_text(patch_cluster_go())
    bridge = (package / "bridge.go").read_text()
    bridge = bridge.replace('net.Dial("unix"', 'net.Dial("tcp"')
    # A server that is still starting must not shut the bridge down permanently.
    bridge = bridge.replace(
        "inc.Close()\n\t\t\treturn\n\t\t}\n\n\t\tbc", "inc.Close()\n\t\t\tcontinue\n\t\t}\n\n\t\tbc"
    )
    (directory / "bridge.go").write_text(bridge)
    overlay = {
        str(package / "cluster.go"): str(directory / "cluster.go"),
        str(package / "bridge.go"): str(directory / "bridge.go"),
        **{str(package / path.name): str(path) for path in Path(__file__).parent.glob("*.go")},
        str(package / "embed_test.go"): "",
    }
    (directory / "overlay.json").write_text(json.dumps({"Replace": overlay}))
    program = directory / suite.replace("/", "-")
    command = f"go test -c -vet=off -overlay overlay.json -o {program} go.etcd.io/etcd/{suite}"
    environment = os.environ | {"GOPATH": str(GOPATH), "GO111MODULE": "off"}
    subprocess.run(command.split(), cwd=directory, env=environment, check=True)
    return program


def run(program: Path, test: str, server: str) -> tuple[str, float, str]:
    """Runs one test, and returns its verdict (ok, skip, FAIL or slow), duration and output."""
    with tempfile.TemporaryDirectory(prefix="go-suites-") as scratch:
        working_directory = Path(scratch, program.name.replace("-", "/"))
        working_directory.mkdir(parents=True)
        fixtures = Path(scratch, "integration")
        fixtures.mkdir(exist_ok=True)
        for name in ("fixtures", "fixtures-expired"):
            (fixtures / name).symlink_to(SOURCE / "integration" / name)
        started = time.monotonic()
        process = subprocess.Popen(
            [program, "-test.v", f"-test.run=^{test}$", "-test.timeout=120s"],
            cwd=working_directory,
            # etcd's tests expect its alarm.
            env=os.environ | {"SERVER": server, "TMPDIR": scratch, "VARD_QUOTA_MODE": "alarm"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        )
        output, _ = process.communicate()
        seconds = time.monotonic() - started
        if process.returncode == 0:
            return ("skip" if f"--- SKIP: {test} " in output else "ok"), seconds, output
        logs = "".join(
            f"\n== {log.name}\n" + log.read_text(errors="replace")[-LOG_TAIL_CHARACTERS:]
            for log in working_directory.glob("server-*.log")
        )
        return ("slow" if "panic: test timed out" in output else "FAIL"), seconds, output + logs


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.compat.go_suites")
    parser.add_argument("tests", nargs="?", default=".", help="a regular expression")
    parser.add_argument("--server", default=VARD_HTTP, help="the server's command")
    options = parser.parse_args()
    OUTPUT.mkdir(exist_ok=True)
    verdicts = []
    for program in [build(suite, OUTPUT) for suite in SUITES]:
        names = subprocess.check_output([program, f"-test.list={options.tests}"], text=True)
        for name in re.findall(r"^Test\w+", names, re.MULTILINE):
            if not EXCLUDED_TESTS.match(name):
                verdict, seconds, output = run(program, name, options.server)
                (OUTPUT / f"{name}.txt").write_text(output)
                print(f"{verdict:4} {seconds:6.1f} s  {program.name} {name}", flush=True)
                verdicts.append(verdict)
    print({verdict: verdicts.count(verdict) for verdict in sorted(set(verdicts))})
    return not {"FAIL", "slow"}.isdisjoint(verdicts)


if __name__ == "__main__":
    sys.exit(main())
