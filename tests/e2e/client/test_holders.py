"""Holders of many keys share connections, and a program that exits leaves no key."""

import asyncio
import subprocess
import sys

import pytest

from tests.harness.proxy import Proxy
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Client, v3

CLIENTS = {"v2": (Client, AsyncClient), "v3": (v3.Client, v3.AsyncClient)}

EXITS = {
    "a lock is not released": "Client(url).lock(name, ttl=600, prefix='/exit').acquire()",
    "a leader does not resign": "Client(url).election(name, ttl=600, prefix='/exit').campaign('')",
    "a daemon thread keeps a key": """
is_kept = threading.Event()
def serve():
    with Client(url).keep(f"/exit/{name}/key", "", ttl=600):
        is_kept.set()
        threading.Event().wait()
threading.Thread(target=serve, daemon=True).start()
is_kept.wait()
""",
    "the client is closed first": """
with Client(url.replace("127.0.0.1", "localhost")) as client:
    client.keep(f"/exit/{name}/key", "", ttl=600).__enter__()
""",
    "the loop ends with a lock": """
async def main():
    await AsyncClient(url).lock(name, ttl=600, prefix="/exit").acquire()
asyncio.run(main())
""",
    **{
        f"a cancelled task gets {turns} turns": f"""
async def serve(is_kept):
    async with AsyncClient(url).keep(f"/exit/{{name}}/key", "", ttl=600):
        is_kept.set()
        await asyncio.Event().wait()
async def main():
    is_kept = asyncio.Event()
    task = asyncio.create_task(serve(is_kept))
    await is_kept.wait()
    task.cancel()
    for _ in range({turns}):
        await asyncio.sleep(0)
asyncio.run(main())
"""
        for turns in (0, 1, 3)
    },
}


@pytest.mark.parametrize("api", CLIENTS)
@pytest.mark.parametrize("case", EXITS)
def test_a_program_that_exits_leaves_no_key(server, api, case):
    url = server.endpoint.client_url
    name = case.replace(" ", "-")
    module = "vard_http.client.v3" if api == "v3" else "vard_http.client"
    head = f"import asyncio, threading\nfrom {module} import *\nurl, name = {url!r}, {name!r}\n"
    done = subprocess.run(
        [sys.executable, "-c", head + EXITS[case]], capture_output=True, timeout=TIMEOUT_SECONDS
    )
    assert (done.returncode, done.stderr) == (0, b"")
    with CLIENTS[api][0](url, timeout=TIMEOUT_SECONDS) as observer:
        assert observer.lock(name, ttl=600, prefix="/exit").holder() is None


def test_the_exit_of_a_forked_child_leaves_the_parents_lock(server):
    program = f"""
import asyncio, os, sys
from vard_http.client import AsyncClient
async def main():
    async with AsyncClient({server.endpoint.client_url!r}, timeout=60) as client:
        lock = client.lock("forked", ttl=600, prefix="/exit")
        await lock.acquire()
    return lock
with asyncio.Runner() as runner:
    lock = runner.run(main())
    if os.fork() == 0:
        asyncio.run(runner.get_loop().shutdown_asyncgens())
        os._exit(0)
    os.wait()
    sys.exit(runner.run(lock.holder()) is None)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT_SECONDS)


class CountingProxy(Proxy):
    connections = 0

    def on_connect(self, connection):
        self.connections += 1


@pytest.mark.parametrize("api", CLIENTS)
def test_simultaneous_refreshes_share_connections_and_get_their_own_results(server, api):
    async def refresh_all(proxy):
        async with CLIENTS[api][1](proxy.url, timeout=TIMEOUT_SECONDS) as client:
            kept = [client.keep(f"/shared/{api}/{n}", "", ttl=600) for n in range(250)]
            for each in kept:
                await each.__aenter__()
            await client.delete(f"/shared/{api}/7")
            results = await asyncio.gather(
                *(each._execute(each._key.refresh()) for each in kept), return_exceptions=True
            )
            assert [n for n, result in enumerate(results) if not isinstance(result, int)] == [7]
            assert proxy.connections <= 8
            for each in kept:
                await each.__aexit__(None)

    with CountingProxy(server.port) as proxy:
        asyncio.run(refresh_all(proxy))
