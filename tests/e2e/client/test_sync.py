"""What all calls share: imports, forks, Ctrl-C, callbacks and the environment."""

import asyncio
import multiprocessing
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.client.clients import ClientKind, open_client
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Client, ClusterUnavailable, v3
from vard_http.client.runtime import sync

pytestmark = pytest.mark.ci

IMPORTS = """
import sys, vard_http.client.v3
mine = {name.partition(".")[0] for name in sys.modules}
print(*sorted(mine - sys.stdlib_module_names - set(sys.argv[1].split())))
print(*sorted(name for name in sys.modules if name.startswith("vard_http.")
    and name.split(".")[1] not in ("client", "_dial", "_util")))
"""


def test_the_client_imports_no_library_but_h11() -> None:
    # Since Python 3.15, traceback loads a generated module that `stdlib_module_names` lacks.
    baseline = "import sys, traceback; print(*{each.split('.')[0] for each in sys.modules})"
    bare = subprocess.check_output([sys.executable, "-c", baseline], text=True)
    loaded = subprocess.check_output([sys.executable, "-c", IMPORTS, bare], text=True)
    assert loaded == "h11 vard_http\n\n"


def test_a_client_works_in_both_processes_after_a_fork(server: Server) -> None:
    with Client(server.endpoint.client_url) as client:
        client.set("/forked", "0")
        child = multiprocessing.get_context("fork").Process(
            target=client.set, args=("/forked", "1")
        )
        child.start()
        child.join(TIMEOUT_SECONDS)
        assert child.exitcode == 0
        assert client.get("/forked").node.value == "1"
        client.delete("/forked")


def test_an_interrupted_acquire_leaves_the_queue(server: Server) -> None:
    with Client(server.endpoint.client_url) as client, client.lock("busy", ttl=30):
        seen = client.get("/_locks/busy").etcd_index

        main = threading.current_thread()

        def interrupt() -> None:
            with client.watch("/_locks/busy", recursive=True, after_index=seen) as queue:
                next(queue)
            assert main.ident is not None
            signal.pthread_kill(main.ident, signal.SIGINT)

        thread = threading.Thread(target=interrupt)
        thread.start()
        with pytest.raises(KeyboardInterrupt):
            client.lock("busy", ttl=30).acquire()
        thread.join()
        assert len(client.get("/_locks/busy").node.nodes) == 1


@pytest.mark.parametrize("begun", [False, True])
def test_an_interruption_at_the_start_of_a_call_leaves_no_task(
    begun: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    events: list[str] = []

    async def call() -> None:
        events.append("begun")
        try:
            await asyncio.sleep(TIMEOUT_SECONDS)
        finally:
            events.append("ended")

    def interrupted(loop: asyncio.AbstractEventLoop, begin: Callable[[], object]) -> None:
        monkeypatch.undo()
        if begun:
            loop.call_soon_threadsafe(begin)
        raise KeyboardInterrupt

    monkeypatch.setattr(asyncio.BaseEventLoop, "call_soon_threadsafe", interrupted)
    with pytest.raises(KeyboardInterrupt):
        sync.wait_for(call())
    assert events == (["begun", "ended"] if begun else [])


def test_a_signal_delivered_to_the_loop_thread_interrupts_a_call() -> None:
    slept: list[bool] = []

    async def call() -> None:
        await asyncio.sleep(0.05)  # so that the caller waits by then
        signal.pthread_kill(threading.get_ident(), signal.SIGINT)
        slept.append(await asyncio.sleep(TIMEOUT_SECONDS, True))

    with pytest.raises(KeyboardInterrupt):
        sync.wait_for(call())
    assert slept == []


def test_on_connection_reports_changes_of_reachability(
    server: Server, client_kind: ClientKind
) -> None:
    events: list[tuple[str, bool]] = []
    url = server.endpoint.client_url
    with open_client(
        client_kind, url, on_connection=lambda *change: events.append(change)
    ) as client:
        client.version()
        client.version()
    assert events == [(url, True)]
    with socket.create_server(("127.0.0.1", 0)) as listening:
        dying = f"http://127.0.0.1:{listening.getsockname()[1]}"
        response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}"

        def respond_once() -> None:
            connection, _ = listening.accept()
            with connection:
                connection.recv(1024)
                connection.sendall(response)
            listening.close()

        responder = threading.Thread(target=respond_once)
        responder.start()
        events.clear()
        with open_client(
            client_kind, dying, on_connection=lambda *change: events.append(change)
        ) as client:
            client.request("GET", "/")
            responder.join()
            for _ in range(2):
                with pytest.raises(ClusterUnavailable):
                    client.version()
    assert events == [(dying, True), (dying, False)]


@pytest.mark.parametrize("kind", [Client, AsyncClient, v3.Client, v3.AsyncClient])
def test_from_env_reads_the_variables_of_etcdctl(
    kind: type[Client], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "http://a:1,http://b:2")
    assert kind.from_env().endpoints == ("http://a:1", "http://b:2")
    assert kind.from_env(endpoints="http://c:3").endpoints == ("http://c:3",)
    monkeypatch.setenv("ETCDCTL_CACERT", str(tmp_path / "none"))
    with pytest.raises(FileNotFoundError):
        kind.from_env()
