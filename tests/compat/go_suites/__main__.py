"""etcd 3.4's own Go tests, against server processes instead of embedded servers.

    python -m tests.compat.go_suites                          # all, against vard-http
    python -m tests.compat.go_suites '^TestKV' --server etcd  # some, against etcd itself

Needs Go and Debian's golang-etcd-server-dev. `processes.go` replaces the part of the tests'
cluster.go that embeds servers. What each test and its servers wrote is in OUTPUT.
"""

from __future__ import annotations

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

LEFT_OUT = re.compile(
    "Test(V3Corrupt|MaintenanceSnapshotErrorIn|TransferLeadershipW|MoveLeader$|LaunchDuplicate)"
)
"""They write into etcd's database, or call what is no request."""

REPLACED = (
    "newLocalListener NewListenerWithAddr listenGRPC Launch Close Pause Resume "
    "InjectPartition RecoverPartition waitVersion"
)
"""Functions of cluster.go that processes.go has instead."""


def cluster_go() -> str:
    """etcd's cluster.go, with processes for servers."""
    text = (SOURCE / "integration/cluster.go").read_text()
    for name in REPLACED.split():
        receiver = "" if name.startswith(("new", "New")) else r"\(\w \*(member|cluster)\) "
        if name == "Launch":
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
    head, body = text.split("\n)\n", 1)
    lines = [line for line in head.split("\n") if not is_unused(line, body)]
    return "\n".join(lines) + "\n)\n" + body


def is_unused(line: str, body: str) -> bool:
    """Whether `line` imports what `body` does not name."""
    found = re.fullmatch(r'\t(?:(\w+) )?"(?:.*/)?(\w+)"', line)
    return found is not None and not re.search(rf"\b{found[1] or found[2]}\.", body)


def build(suite: str, into: Path) -> Path:
    """The program with the tests of `suite`."""
    package = SOURCE / "integration"
    (into / "cluster.go").write_text(cluster_go())
    bridge = (package / "bridge.go").read_text()
    bridge = bridge.replace('net.Dial("unix"', 'net.Dial("tcp"')
    # A server that is still starting must not end the bridge for good.
    bridge = bridge.replace(
        "inc.Close()\n\t\t\treturn\n\t\t}\n\n\t\tbc", "inc.Close()\n\t\t\tcontinue\n\t\t}\n\n\t\tbc"
    )
    (into / "bridge.go").write_text(bridge)
    replaced = {
        str(package / "cluster.go"): str(into / "cluster.go"),
        str(package / "bridge.go"): str(into / "bridge.go"),
        **{str(package / each.name): str(each) for each in Path(__file__).parent.glob("*.go")},
        str(package / "embed_test.go"): "",
    }
    (into / "overlay.json").write_text(json.dumps({"Replace": replaced}))
    program = into / suite.replace("/", "-")
    command = f"go test -c -vet=off -overlay overlay.json -o {program} go.etcd.io/etcd/{suite}"
    environment = os.environ | {"GOPATH": str(GOPATH), "GO111MODULE": "off"}
    subprocess.run(command.split(), cwd=into, env=environment, check=True)
    return program


def run(program: Path, test: str, server: str) -> tuple[str, float, str]:
    """The verdict of one test (ok, skip, FAIL or slow), how long it took, and what it wrote."""
    with tempfile.TemporaryDirectory(prefix="go-suites-") as place:
        place_of_tests = Path(place, program.name.replace("-", "/"))
        place_of_tests.mkdir(parents=True)
        fixtures = Path(place, "integration")
        fixtures.mkdir(exist_ok=True)
        for name in ("fixtures", "fixtures-expired"):
            (fixtures / name).symlink_to(SOURCE / "integration" / name)
        begun = time.monotonic()
        process = subprocess.Popen(
            [program, "-test.v", f"-test.run=^{test}$", "-test.timeout=120s"],
            cwd=place_of_tests,
            env=os.environ | {"SERVER": server, "TMPDIR": place},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        )
        output, took = process.communicate()[0], time.monotonic() - begun
        if process.returncode == 0:
            return ("skip" if f"--- SKIP: {test} " in output else "ok"), took, output
        logs = "".join(
            f"\n== {log.name}\n" + log.read_text(errors="replace")[-20_000:]
            for log in place_of_tests.glob("server-*.log")
        )
        return ("slow" if "panic: test timed out" in output else "FAIL"), took, output + logs


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.compat.go_suites")
    parser.add_argument("tests", nargs="?", default=".", help="a regular expression")
    parser.add_argument("--server", default=VARD_HTTP, help="the server's command")
    options = parser.parse_args()
    OUTPUT.mkdir(exist_ok=True)
    verdicts = []
    for program in [build(suite, OUTPUT) for suite in SUITES]:
        names = subprocess.check_output([program, f"-test.list={options.tests}"], text=True)
        for name in re.findall(r"^Test\w+", names, re.MULTILINE):
            if not LEFT_OUT.match(name):
                verdict, took, output = run(program, name, options.server)
                (OUTPUT / f"{name}.txt").write_text(output)
                print(f"{verdict:4} {took:6.1f} s  {program.name} {name}", flush=True)
                verdicts.append(verdict)
    print({each: verdicts.count(each) for each in sorted(set(verdicts))})
    return not {"FAIL", "slow"}.isdisjoint(verdicts)


if __name__ == "__main__":
    sys.exit(main())
