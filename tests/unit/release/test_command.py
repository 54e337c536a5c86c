"""Runs the release's command with short stand-in steps, in a repository of its own."""

import os
import re
import signal
import subprocess
import threading

import pytest

from scripts.release.command import main
from scripts.release.model import Part, Step

pytestmark = pytest.mark.ci


class Project:
    """A repository whose steps leave their names in build/ran."""

    def __init__(self, root, capsys):
        self.root = root
        self._capsys = capsys
        self.output = ""
        self.git("init")
        (root / "build").mkdir()
        self.first = self.commit({".gitignore": "build/", "code.py": "1", "README.md": "1"})

    def git(self, *arguments):
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.com")
        command = ("git", "-C", self.root, *identity, "-c", "commit.gpgsign=false", *arguments)
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def commit(self, files):
        for name, text in files.items():
            (self.root / name).write_text(text)
        self.git("add", "--all")
        self.git("commit", "--message=change")
        return self.git("rev-parse", "HEAD")[:8]

    def check(self, steps, *arguments):
        """Returns the exit status, and the names of the parts that have run."""
        ran = self.root / "build/ran"
        ran.write_text("")
        status = main(steps, self.root, arguments)
        self.output = self._capsys.readouterr().out
        return status, "".join(ran.read_text().split())


@pytest.fixture
def project(tmp_path, capsys):
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    handlers = {number: signal.getsignal(number) for number in numbers}
    yield Project(tmp_path, capsys)
    for number, handler in handlers.items():
        signal.signal(number, handler)


def part(name, then="true", **options):
    return Part(f"echo {name} >>build/ran; {then}", **options)


STEPS = [Step("long", [part("a"), part("b")], ("*.md",)), Step("all", [part("c")])]


def test_what_has_passed_is_reported_and_not_repeated(project):
    assert project.check(STEPS, "--status") == (1, "")
    assert project.check(STEPS, "--only", "all") == (0, "c")
    assert project.check(STEPS) == (0, "ab")
    assert project.check(STEPS) == (0, "")
    assert f"long  2 of 2 passed on {project.first}\n" in project.output


def test_a_commit_outdates_only_the_steps_that_read_its_files(project):
    project.check(STEPS)
    second = project.commit({"README.md": "2"})
    assert project.check(STEPS) == (0, "c")
    assert f"2 of 2 passed on {project.first}\nall   1 of 1 passed on {second}" in project.output
    project.commit({"code.py": "2"})
    assert project.check(STEPS, "--status") == (1, "")
    assert f"2 of 2 passed on {project.first}, before files changed" in project.output
    assert project.check(STEPS) == (0, "abc")


def test_a_result_of_a_pruned_commit_is_outdated(project):
    project.check(STEPS)
    results = project.root / "build/release/results.jsonl"
    results.write_text(results.read_text().replace(project.first, "0" * 8))
    assert project.check(STEPS) == (0, "abc")


@pytest.mark.parametrize("name", ["code.py", "untracked.py"])
def test_nothing_runs_or_holds_on_uncommitted_files(project, name):
    project.check(STEPS, "--only", "long")
    (project.root / name).write_text("2")
    assert project.check(STEPS) == (1, "")
    assert "long  0 of 2 passed" in project.output
    assert f"waits for a commit of {name}" in project.output


def test_a_part_that_changes_its_files_passes_once_they_are_committed(project):
    steps = [Step("upgrade", [part("u", "printf 2 >code.py")]), *STEPS]
    assert project.check(steps) == (1, "u")
    project.commit({})
    assert project.check(steps) == (0, "uabc")


def test_a_failure_is_repeated_only_on_request_and_stays_in_the_report(project):
    steps = [Step("long", [part("a", "ls build/cure"), part("b")])]
    assert project.check(steps) == (1, "ab")
    assert project.check(steps) == (1, "")
    log = re.search(rf"FAILED on {project.first}: .*; see (.*)", project.output)[1]
    (project.root / "build/cure").touch()
    assert project.check(steps, "--retry") == (0, "a")
    assert "failed before it passed" in project.output
    assert len((project.root / log).read_text().splitlines()) == 2


def test_a_part_that_cannot_run_says_why_and_does_not_pass(project):
    steps = [Step("long", [part("a", missing=lambda: "root"), part("b")])]
    assert project.check(steps) == (1, "b")
    assert "cannot run here, needs root: echo a" in project.output


def test_no_part_starts_after_the_time_limit(project):
    assert project.check(STEPS, "--minutes=0") == (1, "")


@pytest.mark.parametrize("name", ["INT", "TERM"])
def test_an_interrupted_part_is_stopped_and_is_the_first_to_resume(project, name):
    interrupt = f"echo $$ >build/pid; kill -{name} {os.getpid()}; exec sleep 6000"
    hangs_once = part("b", f"test -e build/pid || {{ {interrupt}; }}")
    steps = [Step("long", [part("a"), hangs_once, part("c")])]
    assert project.check(steps) == (1, "ab")
    with pytest.raises(ProcessLookupError):
        os.killpg(int((project.root / "build/pid").read_text()), 0)
    assert project.check(steps) == (0, "bc")


def test_a_signal_that_another_thread_receives_stops_the_part(project):
    pipe = project.root / "build/pipe"
    os.mkfifo(pipe)

    def receive_signal():
        pipe.read_text()  # This waits until the part runs.
        signal.raise_signal(signal.SIGTERM)

    threading.Thread(target=receive_signal, daemon=True).start()
    steps = [Step("long", [part("a", "echo >build/pipe; exec sleep 6000"), part("b")])]
    assert project.check(steps) == (1, "a")


def test_the_flags_of_the_calling_make_do_not_reach_a_part(project, monkeypatch):
    monkeypatch.setenv("FLAGS", "--retry")
    monkeypatch.setenv("MAKEFLAGS", " -- FLAGS=--retry")
    assert project.check([Step("make", [part("a", 'test -z "$FLAGS$MAKEFLAGS"')])]) == (0, "a")


def test_steps_that_share_the_machine_overlap_and_end_before_the_next(project):
    os.mkfifo(project.root / "build/pipe")  # Opening one end waits for the other.
    steps = [
        Step("writer", [part("a", "timeout 60 tee build/pipe"), part("b")], shares_machine=True),
        Step("reader", [part("a", "timeout 60 cat build/pipe")], shares_machine=True),
        Step("alone", [part("c")]),
    ]
    assert project.check(steps) == (0, "aabc")
