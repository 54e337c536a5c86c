"""This Locust file has no users. It records a run with `--warm-up-seconds` in a JSON file.

Locust's own statistics round to milliseconds, count failures towards the rate, and mix the ages of
changes with the latencies of requests. The processor time is read here because only Locust knows
when the measurement begins and ends.
"""

import os
import time
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from locust import events

from loadtest import procfs
from loadtest.locust_bench.recording import Recording


@events.init_command_line_parser.add_listener
def add_options(parser: Any) -> None:
    parser.add_argument("--recording", help="The JSON file to write.")
    parser.add_argument("--server-pids", help="The members' process IDs, with commas.")


@events.init.add_listener
def attach_recorder(environment: Any, **_: Any) -> None:
    options = environment.parsed_options
    pids = [int(pid) for pid in options.server_pids.split(",")]
    recorder = Recorder(Path(options.recording), pids)
    events.request.add_listener(recorder.on_request)
    events.user_error.add_listener(recorder.on_user_error)
    events.reset_stats.add_listener(recorder.begin)
    events.test_stopping.add_listener(recorder.end)


class _Clocks(NamedTuple):
    """Holds the readings of one moment, in seconds."""

    wall: float
    server_cpu: float
    locust_cpu: float
    locust_run_queue: float


class Recorder:
    """Listens to Locust's events. It writes nothing unless the warm-up has ended."""

    def __init__(self, path: Path, pids: list[int]) -> None:
        self._path = path
        self._pids = pids
        self._recording = Recording()
        self._clocks_at_begin: _Clocks | None = None

    def on_request(
        self, request_type: str, name: str, response_time: float, exception: object, **_: Any
    ) -> None:
        if exception is not None:
            self._recording.add_error(f"{name}: {exception!r}")
        elif self._clocks_at_begin is not None:
            self._recording.add(request_type, response_time)

    def on_user_error(self, user_instance: object, exception: object, **_: Any) -> None:
        """Counts an exception in a task, such as for a response that is not JSON."""
        self._recording.add_error(f"{type(user_instance).__name__}: {exception!r}")

    def begin(self) -> None:
        self._clocks_at_begin = self._clocks()

    def end(self, **_: Any) -> None:
        if self._clocks_at_begin is None:
            return
        begin, end = self._clocks_at_begin, self._clocks()
        self._recording.seconds = end.wall - begin.wall
        self._recording.server_cpu_seconds = end.server_cpu - begin.server_cpu
        self._recording.locust_cpu_seconds = end.locust_cpu - begin.locust_cpu
        self._recording.locust_run_queue_seconds = end.locust_run_queue - begin.locust_run_queue
        self._path.write_bytes(msgspec.json.encode(self._recording))

    def _clocks(self) -> _Clocks:
        return _Clocks(
            wall=time.monotonic(),
            server_cpu=sum(map(procfs.cpu_seconds, self._pids)),
            locust_cpu=time.process_time(),
            locust_run_queue=procfs.run_queue_seconds(os.getpid()),
        )
