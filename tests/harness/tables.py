"""The route and method tables of a real member, for tests that must cover every entry.

Mounted routes and RPCs exist only once a member has wired its parts together. So a child process
starts one, prints its tables when it is about to serve, and exits.
"""

from __future__ import annotations

import functools
import json
import os
import runpy
import subprocess
import sys
import tempfile
from typing import NamedTuple

from tests.harness.processes import Endpoint
from tests.harness.timeouts import TIMEOUT_SECONDS


class Tables(NamedTuple):
    routes: dict[str, list[str]]
    """By path on the client port: its HTTP methods, or none if its handler decides."""
    rpcs: list[str]
    """Such as "etcdserverpb.KV/Range"."""
    json_paths: dict[str, str]
    """By path below /v3/: the RPC that it calls."""


@functools.cache
def tables() -> Tables:
    endpoint = Endpoint()
    try:
        with tempfile.TemporaryDirectory() as directory:
            flags = {
                "data-dir": directory,
                "listen-client-urls": endpoint.client_url,
                "advertise-client-urls": endpoint.client_url,
                "listen-peer-urls": endpoint.peer_url,
            }
            command = [sys.executable, "-m", __name__, *(f"--{k}={v}" for k, v in flags.items())]
            child = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    finally:
        endpoint.release()
    assert child.returncode == 0, child.stderr
    return Tables(*json.loads(child.stdout))


def _print_tables(service, v3) -> None:
    from vard_http.httpapi.routes import ENDPOINTS
    from vard_http.v2.api import keys
    from vard_http.v3.rpc.json_paths import PATHS

    routes = {b"/v2/keys": keys.METHODS}
    routes |= {path: endpoint.methods for path, endpoint in ENDPOINTS.items()}
    routes |= dict.fromkeys(service._mounts, ())
    page = service.find_mount(b"/ui")[0].__self__
    routes |= {b"/ui/" + name: methods for name, (methods, _) in page._handlers.items()}
    found = Tables(
        {path.decode(): [one.decode() for one in methods] for path, methods in routes.items()},
        [path.decode().removeprefix("/") for path in v3._methods],
        dict(PATHS),
    )
    print(json.dumps(found), flush=True)


def _main() -> None:
    from vard_http.server import member

    mount = member._mount_v3

    def mount_and_exit(v3, service, *more) -> None:
        mount(v3, service, *more)
        _print_tables(service, v3)
        os._exit(0)

    member._mount_v3 = mount_and_exit
    runpy.run_module("vard_http", run_name="__main__")


if __name__ == "__main__":
    _main()
