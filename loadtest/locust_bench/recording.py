"""Defines what recorder.py, inside Locust, passes to cases/locust_users.py."""

import msgspec


class Recording(msgspec.Struct, kw_only=True):
    """Holds what happened between the end of the warm-up and the end of a run."""

    seconds: float = 0.0
    server_cpu_seconds: float = 0.0
    locust_cpu_seconds: float = 0.0
    locust_run_queue_seconds: float = 0.0
    """How long Locust had work to do, but no core."""
    request_ms: list[float] = []
    """The latency of each successful request."""
    watch_ms: list[float] = []
    """The age of each change that a watcher has received."""
    errors: int = 0
    """Unlike the other fields, this includes the warm-up."""
    first_error: str = ""

    def add(self, request_type: str, milliseconds: float) -> None:
        """Records a success. locustfile.py reports a change that arrives with the type WATCH."""
        (self.watch_ms if request_type == "WATCH" else self.request_ms).append(milliseconds)

    def add_error(self, message: str) -> None:
        self.errors += 1
        self.first_error = self.first_error or message
