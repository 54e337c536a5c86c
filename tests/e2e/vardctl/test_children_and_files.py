"""One table of all commands that run a child or use a file, and the faults that each must bear.

The faults need real processes: signals, streams that cannot be written, full disks and cut files.
"""

import ast
import contextlib
import json
import os
import resource
import select
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import click
import pytest

from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._vardctl import main
from vard_http.client import Client, KeyNotFound, v3


class Row(NamedTuple):
    """Has the command lines with which a command meets the faults. `module` is its code for that.

    - `locks` hold the lock NAME while they run SCRIPT, if they have one.
    - `runs` start SCRIPT, as an argument or as the editor.
    - `reads` pair a line that writes FILE with one that reads it.
    - `writes` write FILE.
    - `elsewhere` names the test of a command that needs more than one member.
    """

    module: str
    locks: tuple[str, ...] = ()
    runs: tuple[str, ...] = ()
    reads: tuple[tuple[str, str], ...] = ()
    writes: tuple[str, ...] = ()
    elsewhere: str = ""


APIS = ("--v2", "--v3")
DUMPS = [f"dump {api} -f {form} /data -o FILE" for api in APIS for form in ("json", "yaml")]

TABLE = {
    "lock": Row(
        "commands/coordination/processes.py",
        locks=(
            *(f"lock {api} --ttl 60 --grace 0.2 NAME -- sh SCRIPT" for api in APIS),
            *(f"lock {api} --ttl 60 NAME" for api in APIS),
        ),
    ),
    "elect": Row("", locks=tuple(f"elect {api} --ttl 60 NAME me" for api in APIS)),
    "exec-watch": Row(
        "commands/data/watch.py",
        runs=tuple(f"exec-watch {api} --after-index 1 -r /data -- sh SCRIPT" for api in APIS),
    ),
    "edit": Row("commands/data/edit.py", runs=tuple(f"edit {api} /data/0" for api in APIS)),
    "dump": Row("commands/data/dump.py", writes=(*DUMPS,)),
    "load": Row(
        "",
        reads=tuple(
            (dump, f"load --mode replace --to /target {source}")
            for dump in DUMPS
            for source in ("FILE", "-")
        ),
    ),
    "import": Row("", reads=(("", "import --snap FILE"),)),
    "backup": Row("", writes=("backup FILE",)),
    "context": Row(
        "contexts.py",
        reads=(("context save a", "--context a set /target/k v"),),
        writes=("context save a",),
    ),
    "undo": Row("", elsewhere="vardctl/test_undo_from_backup.py"),
    "kubernetes export": Row("", elsewhere="vardctl/test_kubernetes.py"),
    "kubernetes undelete": Row("", elsewhere="vardctl/test_kubernetes.py"),
    "standby takeover": Row(
        "commands/cluster/stop_command.py", elsewhere="standby/test_endings.py"
    ),
    "standby hand-back": Row(
        "commands/cluster/stop_command.py", elsewhere="standby/test_hand_back.py"
    ),
}

EXEMPT_MODULES = {"main.py", "output/streams.py", "commands/monitoring/check.py"}
"""These open only the package's examples, the null device, and certificates that TLS has read."""

OLD_NODE = {"CreatedIndex": 2, "ModifiedIndex": 2, "ExpireTime": "0001-01-01T00:00:00Z"}
OLD_KEY = {**OLD_NODE, "Value": "v", "Children": None}
OLD_SNAPSHOT = {"Root": {**OLD_NODE, "Value": "", "Children": {"k": OLD_KEY}}, "CurrentIndex": 3}
"""A snapshot of etcd 0.4, for `import`."""

WORKERS = {
    "ignores SIGTERM": "(trap '' TERM; echo >&3; exec sleep 1000) &",
    "left its session": "(setsid sh -c \"trap '' TERM; echo >&3; exec sleep 1000\" &)",
    "keeps forking": "(trap '' TERM; echo >&3; while :; do sleep 1000 & sleep 0.01; done) &",
    "replaces itself": "hop() { sleep 0.01; hop & }; (trap '' TERM; echo >&3; hop) &",
    "is stopped": "sh -c 'echo >&3; kill -STOP $$' &",
}

STREAMS = ("closed pipe", "full disk", "blocked pipe", "no descriptor")


def cases(column, *, in_ci=1):
    """Returns a column of the table as parameters, of which the first are in the tier `ci`."""
    lines = [line for row in TABLE.values() for line in getattr(row, column)]
    return [
        pytest.param(line, id=str(line), marks=[pytest.mark.ci] * (at < in_ci))
        for at, line in enumerate(lines)
    ]


WITH_SCRIPT = [case for case in cases("locks") if "SCRIPT" in case.id]


def commands_with_a_file_or_child(command, name=""):
    for parameter in command.params if name else ():
        words = ("FILE", "DIR", "COMMAND")
        if isinstance(parameter.type, click.File | click.Path) or any(
            word in (parameter.metavar or "") for word in words
        ):
            yield name
    if isinstance(command, click.Group):
        context = click.Context(command)
        for child in command.list_commands(context):
            subcommand = command.get_command(context, child)
            yield from commands_with_a_file_or_child(subcommand, f"{name} {child}".strip())


def uses_a_file_or_child(path):
    names = {"open", "read_bytes", "read_text", "write_bytes", "write_text", "atomic_write"}
    names |= {"subprocess", "create_subprocess_exec", "create_subprocess_shell", "edit", "fork"}
    return any(
        getattr(node, "id", None) in names or getattr(node, "attr", None) in names
        for node in ast.walk(ast.parse(path.read_text()))
    )


@pytest.mark.smoke
def test_the_table_has_every_command_that_runs_a_child_or_uses_a_file():
    assert set(commands_with_a_file_or_child(main.vardctl)) <= TABLE.keys()
    package = Path(main.__file__).parent
    modules = {
        str(path.relative_to(package))
        for path in package.rglob("*.py")
        if uses_a_file_or_child(path)
    }
    assert modules - EXEMPT_MODULES == {row.module for row in TABLE.values()} - {""}
    for name, row in TABLE.items():
        assert any(row[1:]), name
        if row.elsewhere:
            assert name.split()[-1] in (Path(__file__).parents[1] / row.elsewhere).read_text()


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as running:
        url = running.endpoint.client_url
        with Client(url) as old, v3.Client(url) as new:
            for key in ("/data/0", "/data/1", "/data/2", "/target/kept"):
                old.set(key, "some text\n" * 5)
                new.put(key, "some text\n" * 5)
        yield running


class Site:
    """Runs the table's command lines in a directory of their own.

    Every process of a script has a FIFO open, so its end of file shows that none is left.
    """

    def __init__(self, server, directory, resources):
        self._resources = resources
        self._directory = directory
        url = server.endpoint.client_url
        self.v2 = resources.enter_context(Client(url, timeout=TIMEOUT_SECONDS))
        self.v3 = resources.enter_context(v3.Client(url, timeout=TIMEOUT_SECONDS))
        self.name = f"{directory.name}-{os.getpid()}"
        self.file = directory / "vardctl" / "file"
        self.file.parent.mkdir()
        self._script = directory / "script"
        self.environment = {
            "PATH": os.environ["PATH"],
            "XDG_CONFIG_HOME": str(directory),
            "TMPDIR": str(directory),
            "EDITOR": f"sh {self._script}",
            "ETCDCTL_ENDPOINTS": url,
            "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        }
        os.mkfifo(directory / "fifo")
        self._fifo = self._closing(os.open(directory / "fifo", os.O_RDONLY | os.O_NONBLOCK))
        self.write_script("echo >&3; exec sleep 1000")

    def write_script(self, text):
        self._script.write_text(f"exec 3>{self._directory / 'fifo'}\n{text}\n")

    def choose_file(self, line):
        if line.startswith("context"):
            self.file = self.file.with_name("contexts.json")

    def arguments(self, line):
        words = {"NAME": self.name, "FILE": str(self.file), "SCRIPT": str(self._script)}
        return [words.get(word, word) for word in shlex.split(line)]

    def run(self, line, stdin=b""):
        return run_with_environment(self.arguments(line), self.environment, stdin)

    def start(
        self,
        line,
        *,
        stream="",
        file_bytes=None,
        program=("-m", "vard_http._vardctl"),
        **pipes,
    ):
        """Starts vardctl. Both its outputs are a `stream`, and files can have `file_bytes`."""

        def prepare():
            if stream == "no descriptor":
                os.closerange(1, 3)
            if file_bytes is not None:
                resource.setrlimit(resource.RLIMIT_FSIZE, (file_bytes, file_bytes))

        output = self._open(stream) if stream else subprocess.PIPE
        process = subprocess.Popen(
            [sys.executable, "-B", *program, *self.arguments(line)],
            **{"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output, **pipes},
            env=self.environment,
            start_new_session=True,
            preexec_fn=prepare,
        )
        self._resources.enter_context(process)
        self._resources.callback(kill_group, process.pid)
        return process

    def _open(self, stream):
        if stream == "full disk":
            return self._closing(os.open("/dev/full", os.O_WRONLY))
        reader, writer = os.pipe()
        if stream == "blocked pipe":
            self.blocked_pipe = self._closing(reader)
            os.set_blocking(writer, False)
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(writer, bytes(select.PIPE_BUF))
            os.set_blocking(writer, True)
        else:
            os.close(reader)
        return self._closing(writer)

    def _closing(self, descriptor):
        self._resources.callback(os.close, descriptor)
        return descriptor

    def wait_for_script(self):
        wait_until(self._read_fifo, "the script runs")

    def script_has_ended(self):
        return self._read_fifo() == b""

    def _read_fifo(self):
        with contextlib.suppress(BlockingIOError):
            return os.read(self._fifo, 100)
        return None

    def wait_until_held(self, line, process):
        if "SCRIPT" in line:
            self.wait_for_script()
        else:
            assert process.stdout.readline()

    def lock_keys(self):
        """Returns the keys of NAME in both APIs, each with its client."""
        keys = [(self.v3, kv.key) for kv in self.v3.range(f"{self.name}/")]
        for kind in ("_locks", "_elections"):
            with contextlib.suppress(KeyNotFound):
                nodes = self.v2.get(f"/{kind}/{self.name}").node.nodes
                keys += [(self.v2, node.key) for node in nodes]
        return keys

    def take_lock_away(self):
        ((client, key),) = self.lock_keys()
        client.delete(key)

    def revisions(self):
        return self.v2.get("/").etcd_index, [kv.revision for kv in self.v3.range("/target/")]


def kill_group(pid):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)


@pytest.fixture
def site(server, tmp_path_factory):
    with contextlib.ExitStack() as resources:
        yield Site(server, tmp_path_factory.mktemp("site"), resources)


@pytest.mark.parametrize("stream", STREAMS)
@pytest.mark.parametrize("line", WITH_SCRIPT)
def test_a_lost_lock_ends_the_command_although_nothing_can_be_printed(site, line, stream):
    process = site.start(line, stream=stream)
    site.wait_for_script()
    site.take_lock_away()
    wait_until(site.script_has_ended, "the command ends")
    if stream == "blocked pipe":
        os.read(site.blocked_pipe, 1 << 20)
    assert process.wait(TIMEOUT_SECONDS) == 75


@pytest.mark.parametrize("worker", WORKERS)
def test_no_worker_outlives_a_lost_lock(site, worker):
    site.write_script(f"{WORKERS[worker]}\nexec sleep 1000")
    process = site.start(TABLE["lock"].locks[0])
    site.wait_for_script()
    site.take_lock_away()
    assert process.wait(TIMEOUT_SECONDS) == 75
    assert site.script_has_ended()


@pytest.mark.parametrize("name", ["TERM", "HUP", "INT"])
@pytest.mark.parametrize("is_handled", [True, False])
def test_a_worker_is_killed_after_sigterm_or_a_signal_that_the_command_dies_of(
    site, name, is_handled
):
    handler = f"trap 'exit 0' {name}" if is_handled else ""
    site.write_script(f"{handler}\n(trap '' {name}; echo >&3; exec sleep 1000) &\nwait")
    process = site.start(TABLE["lock"].locks[0])
    site.wait_for_script()
    number = signal.Signals[f"SIG{name}"]
    process.send_signal(number)
    assert process.wait(TIMEOUT_SECONDS) == (0 if is_handled else 128 + number)
    assert site.script_has_ended() == (name == "TERM" or not is_handled)


@pytest.mark.parametrize("name", [pytest.param("HUP", marks=pytest.mark.ci), "INT", "TERM"])
def test_a_daemon_that_starts_after_a_signal_runs_on(site, name):
    site.write_script(f"trap 'sleep 1000 & exit 0' {name}\necho >&3\nwhile sleep 0.1; do :; done")
    process = site.start(TABLE["lock"].locks[0])
    site.wait_for_script()
    process.send_signal(signal.Signals[f"SIG{name}"])
    assert process.wait(TIMEOUT_SECONDS) == 0
    assert not site.script_has_ended()


@pytest.mark.parametrize("line", WITH_SCRIPT)
def test_a_release_that_no_member_confirms_kills_nothing(site, line):
    site.write_script("sleep 1000 >/dev/null 2>&1 & echo >&3; read line")
    site.environment["ETCDCTL_COMMAND_TIMEOUT"] = "3s"
    with start_server("vard") as server:
        site.environment["ETCDCTL_ENDPOINTS"] = server.endpoint.client_url
        process = site.start(line, stdin=subprocess.PIPE)
        site.wait_for_script()
        server.kill()
    message = process.communicate(b"\n", timeout=2 * TIMEOUT_SECONDS)[1]
    assert message.startswith(b"Error:  the state of the lock is unknown: no member could confirm")
    assert process.returncode == 75
    assert not site.script_has_ended()


@pytest.mark.parametrize("worker", WORKERS)
def test_no_worker_outlives_a_move_between_clusters(site, worker):
    program = f"""
import sys
from {main.__package__}.commands.cluster.stop_command import StopCommand
with StopCommand("sh " + sys.argv[1]) as command:
    command.start()
    sys.stdin.read()
"""
    site.write_script(f"{WORKERS[worker]}\nexec sleep 1000")
    process = site.start("SCRIPT", program=("-c", program), stdin=subprocess.PIPE)
    site.wait_for_script()
    process.stdin.close()
    assert process.wait(TIMEOUT_SECONDS) == 0
    assert site.script_has_ended()


def test_a_logger_that_the_shell_has_started_gets_the_message_of_a_loss(site):
    program = """
import os, subprocess, sys
logger = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
os.dup2(logger.stdin.fileno(), 2)
os.execv(sys.executable, [sys.executable, "-m", "vard_http._vardctl", *sys.argv[1:]])
"""
    process = site.start(TABLE["lock"].locks[0], program=("-c", program))
    site.wait_for_script()
    site.take_lock_away()
    assert process.communicate(timeout=TIMEOUT_SECONDS)[0].startswith(b"Error:  the lock is lost")


@pytest.mark.parametrize("line", cases("locks"))
def test_a_loss_while_vardctl_is_paused_is_not_taken_for_success(site, line):
    site.write_script(f"sleep 1000 & echo $$ >{site.file}; trap 'exit 0' USR1; echo >&3; wait")
    process = site.start(line)
    site.wait_until_held(line, process)
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    site.take_lock_away()
    if "SCRIPT" in line:
        os.kill(int(site.file.read_text()), signal.SIGUSR1)
    else:
        process.terminate()
    process.send_signal(signal.SIGCONT)
    assert process.wait(TIMEOUT_SECONDS) == 75
    assert site.script_has_ended()


@pytest.mark.parametrize("stream", ["closed pipe", "full disk"])
@pytest.mark.parametrize("line", [case for case in cases("locks") if case not in WITH_SCRIPT])
def test_a_lock_that_cannot_be_announced_is_released(site, line, stream):
    assert site.start(line, stream=stream).wait(TIMEOUT_SECONDS) == 1
    assert not site.lock_keys()


INTERRUPT_AT_EACH_LINE = """
import itertools, os, signal, sys
from vard_http._vardctl.main import main
from vard_http._vardctl.commands.coordination import lock, processes
from vard_http.client.runtime import sync

# These imports would be repeated in each fork.
import aiohttp, vard_http.client.operations

def run(first):
    executed = itertools.count()

    def trace(frame, event, _):
        if frame.f_code.co_filename not in (lock.__file__, processes.__file__, sync.__file__):
            return None
        is_listing = frame.f_code.co_name in ("descendants", "processes", "_exists")
        if event == "line" and not is_listing and next(executed) >= first:
            signal.raise_signal(signal.SIGINT)
            sys.settrace(trace)
        return trace

    sys.settrace(trace)
    main(sys.argv[1:])
    os._exit(next(executed) <= first)

# Without a command, the lock is held in an endless loop.
for first in itertools.count() if "--" in sys.argv else range(100):
    if not (pid := os.fork()):
        run(first)
    if os.waitpid(pid, 0)[1]:
        break
"""
"""Runs a command line repeatedly, with Ctrl-C at ever later lines of the code of `lock`."""


@pytest.mark.parametrize("line", cases("locks", in_ci=0))
def test_ctrl_c_at_any_moment_leaves_no_lock(site, line):
    site.write_script("")
    line = line.replace("--ttl 60", "--ttl 600 --timeout 20")
    process = site.start(line, program=("-c", INTERRUPT_AT_EACH_LINE))
    assert process.communicate(timeout=10 * TIMEOUT_SECONDS)[1].strip() == b""
    assert not site.lock_keys()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("line", cases("locks", in_ci=0) + cases("runs", in_ci=0))
def test_a_signal_to_the_process_group_ends_vardctl_and_writes_nothing(site, line, number):
    before = site.v2.get("/data/0").node, site.v3.get("/data/0")
    process = site.start(line)
    site.wait_until_held("SCRIPT" if line.startswith("edit") else line, process)
    os.killpg(process.pid, number)
    process.wait(TIMEOUT_SECONDS)
    kill_group(process.pid)  # exec-watch may have started another child since the signal.
    assert b"Traceback" not in process.communicate(timeout=TIMEOUT_SECONDS)[1]
    assert not site.lock_keys()
    assert (site.v2.get("/data/0").node, site.v3.get("/data/0")) == before


@pytest.mark.parametrize("stream", STREAMS)
@pytest.mark.parametrize("line", cases("runs", in_ci=0))
def test_a_child_runs_although_nothing_can_be_printed(site, line, stream):
    site.start(line, stream=stream)
    site.wait_for_script()


@pytest.mark.parametrize("lines", cases("reads", in_ci=0))
def test_a_file_that_was_cut_short_changes_nothing(site, lines):
    write, read = lines
    site.choose_file(write)
    if write:
        assert site.run(write).status == 0
    else:
        site.file.write_text(json.dumps(OLD_SNAPSHOT))
    whole = site.file.read_bytes()
    before = site.revisions()
    for length in range(len(whole.rstrip())):
        site.file.write_bytes(whole[:length])
        result = site.run(read, whole[:length])
        assert result.status == 1, whole[:length]
    assert site.revisions() == before
    site.file.write_bytes(whole)
    assert site.run(read, whole).status == 0


@pytest.mark.parametrize("line", cases("writes"))
def test_a_full_disk_leaves_the_previous_file(site, line):
    site.choose_file(line)
    site.file.write_text("{}")
    process = site.start(line, file_bytes=20)
    assert b"File too large" in process.communicate(timeout=TIMEOUT_SECONDS)[1]
    assert process.returncode != 0
    assert [path.read_text() for path in site.file.parent.iterdir()] == ["{}"]


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize("line", DUMPS)
def test_a_dump_fails_if_its_standard_output_fills_the_disk(site, line, unbuffered):
    site.environment["PYTHONUNBUFFERED"] = unbuffered
    with site.file.open("wb") as file:
        process = site.start(line.removesuffix(" -o FILE"), file_bytes=200, stdout=file)
    assert process.wait(TIMEOUT_SECONDS) == 1
    assert "cut short" in site.run("load FILE").err


@pytest.mark.parametrize("mode", ["ab", "wb"])
@pytest.mark.parametrize("path", ["/dev/stdout", "/dev/stderr", "/dev/fd/1"])
def test_a_dump_to_a_descriptor_keeps_what_else_is_written_there(site, path, mode):
    with site.file.open(mode, buffering=0) as log:
        log.write(b"earlier\n")
        process = site.start(f"dump --v3 /data -o {path}", stdout=log, stderr=log)
        assert process.wait(TIMEOUT_SECONDS) == 0
    first, *dump, last = site.file.read_text().splitlines()
    assert (first, last) == ("earlier", f"{path}: 3 keys of /data")
    assert len(json.loads("".join(dump))["nodes"]) == 3


@pytest.mark.parametrize(("option", "status"), [("", 1), ("-o /dev/stdout", 1), ("-o FILE", 0)])
def test_a_dump_fails_if_it_needs_a_standard_output_and_has_none(site, option, status):
    process = site.start(f"dump /data {option}", stream="no descriptor")
    assert process.wait(TIMEOUT_SECONDS) == status


def test_a_dump_is_written_into_a_named_pipe(site):
    os.mkfifo(site.file)
    with open(os.open(site.file, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        assert site.run("dump --v3 /data -o FILE").status == 0
        assert len(json.load(pipe)["nodes"]) == 3
    assert site.file.is_fifo()
