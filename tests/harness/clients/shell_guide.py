"""Runs the scripts of docs/guides/shell.md, and checks what the page says about each."""

import contextlib
import json
import os
import re
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from tests.harness.paths import DOCS
from tests.harness.timeouts import TIMEOUT_SECONDS

AWKWARD_VALUE = 'a&b=c+d; 100% "é" $HOME \\n'


class ShellGuide:
    """Has the scripts in `directory`, and runs them with etcdctl's `variables`."""

    def __init__(self, directory, variables):
        page = (DOCS / "guides/shell.md").read_text()
        for script, name in re.findall(r"(?s)```sh\n(# (\S+)\n.*?)```", page):
            (directory / name).write_text(script)
        self._settings = {
            "cwd": directory,
            "env": {"PATH": os.environ["PATH"], **variables},
            "stdout": subprocess.PIPE,
            "text": True,
        }

    def run(self, *arguments):
        return subprocess.run(["sh", *arguments], timeout=TIMEOUT_SECONDS, **self._settings)

    def output(self, *arguments):
        result = self.run(*arguments)
        assert result.returncode == 0, arguments
        return result.stdout

    def request(self, *arguments):
        return self.output("-c", '. ./etcd.sh; etcd "$@"', "sh", *arguments)

    @contextlib.contextmanager
    def running(self, *arguments):
        command = ["sh", *arguments]
        with subprocess.Popen(command, start_new_session=True, **self._settings) as process:
            try:
                yield process
            finally:
                os.killpg(process.pid, signal.SIGCONT)
                os.killpg(process.pid, signal.SIGTERM)


def _four_at_once(function):
    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(lambda _: function(), range(4)))


def check_increments(guide):
    numbers = _four_at_once(lambda: int(guide.output("increment.sh")))
    assert sorted(numbers) == [1, 2, 3, 4]


def check_queue(guide):
    assert guide.run("dequeue.sh").returncode == 3
    jobs = [AWKWARD_VALUE, "b", "c", "d", "e"]
    for job in jobs:
        guide.output("enqueue.sh", job)
    assert guide.output("dequeue.sh") == f"{AWKWARD_VALUE}\n"
    assert sorted(_four_at_once(lambda: guide.output("dequeue.sh").strip())) == jobs[1:]
    assert guide.run("dequeue.sh").returncode == 3


def check_lock(guide):
    alone = "mkdir held && echo $LOCK_INDEX && sleep 0.2 && rmdir held"
    assert len(set(_four_at_once(lambda: guide.output("lock.sh", "sh", "-c", alone)))) == 4
    assert guide.run("lock.sh", "sh", "-c", "exit 7").returncode == 7
    lose = ". ./etcd.sh; etcd DELETE /shop/lock"
    assert guide.run("lock.sh", "sh", "-c", lose).returncode == 75


def check_registry_and_watch(guide):
    with guide.running("watch.sh") as watch:

        def next_change():
            event = json.loads(watch.stdout.readline())
            return event["action"], (event["node"] or {}).get("value")

        assert next_change() == ("get", None)
        with guide.running("register.sh", "web", "10.0.0.7:80"):
            assert next_change() == ("set", "10.0.0.7:80")
            assert guide.output("services.sh") == "10.0.0.7:80\n"
            guide.request("DELETE", "/shop/services/web")
            assert [next_change(), next_change()] == [("delete", None), ("set", "10.0.0.7:80")]
        assert next_change() == ("delete", None)
        assert guide.output("services.sh") == ""

        os.killpg(watch.pid, signal.SIGSTOP)
        guide.request("PUT", "/shop/burst/[1-3]", "-d", "value=v")
        os.killpg(watch.pid, signal.SIGCONT)
        assert [next_change() for _ in range(3)] == [("set", "v")] * 3


CHECKS = (check_increments, check_queue, check_lock, check_registry_and_watch)
