"""Simulates the clients that are seen in the screenshots.

Most use v3 as Kubernetes does. One floods a prefix, one lists everything in a loop, and one uses
v2. Each connects from a loopback address of its own.
"""

import contextlib
import http.client
import random
import threading
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple
from urllib.parse import urlencode

import msgspec

from tests.e2e.ui.steps import call_v3, contend, kubernetes_object, put
from tests.harness.clients.wire import FORM
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS

SETTINGS: Final = {
    "/config/billing/currency": "EUR",
    "/config/billing/retries": "5",
    "/config/search/replicas": "3",
    "/config/search/feature.json": (
        '{\n  "ranking": "bm25",\n  "fuzzy": true,\n  "boost": { "title": 2.5, "body": 1 }\n}'
    ),
    "/config/web/banner": "Maintenance on Sunday, 02:00 to 03:00 UTC",
    "/config/web/theme": "calm",
    "/flags/new-checkout": "on",
    "/flags/dark-mode": "20%",
}
"""These are v2's keys."""

SERVICES: Final = ("billing", "search", "web", "mail")
RESOURCES: Final = (
    ("Pod", 400, 3000),
    ("Event", 900, 500),
    ("Secret", 120, 4000),
    ("ConfigMap", 80, 2500),
    ("Deployment", 60, 3500),
    ("Service", 60, 900),
)
"""Lists each kind of object with its number and its size in bytes."""

PUTS_PER_TRANSACTION: Final = 100
RECONNECT_DELAY_SECONDS: Final = 0.2


class Session:
    """One client's connection to a member."""

    def __init__(self, server: Server, address: str, agent: str) -> None:
        self.rng = random.Random()
        self._agent = agent
        self.connection = http.client.HTTPConnection(
            "127.0.0.1", server.port, TIMEOUT_SECONDS, source_address=(address, 0)
        )

    def request(self, method: str, target: str, body: bytes = b"") -> None:
        """Sends a request and discards its response."""
        headers = {"User-Agent": self._agent, "Content-Type": FORM}
        self.connection.request(method, target, body, headers)
        self.connection.getresponse().read()

    def call(self, name: str, body: object) -> None:
        """Calls /v3/NAME."""
        self.request("POST", f"/v3/{name}", msgspec.json.encode(body))


class Simulated(NamedTuple):
    """A Simulated client calls `act` in a loop, with about `pause_seconds` between the calls."""

    address: str
    agent: str
    act: Callable[[Session], None]
    pause_seconds: float


def stored_object(kind: str, namespace: str, number: int, size: int) -> dict[str, bytes]:
    """Returns the key and the value of a Kubernetes object."""
    name = f"{namespace}-{number:03d}"
    key = f"/registry/{kind.lower()}s/{namespace}/{name}"
    return {"key": key.encode(), "value": kubernetes_object(kind, namespace, name, size)}


def reconcile(session: Session) -> None:
    """Reads or updates a pod, as the API server does."""
    number = session.rng.randrange(40)
    pod = stored_object("Pod", SERVICES[number % len(SERVICES)], number, 3000)
    if session.rng.random() < 0.9:
        session.call("kv/range", {"key": pod["key"]})
    else:
        session.call("kv/txn", {"success": [{"request_put": pod}]})


def flood(session: Session) -> None:
    """Overwrites one of a thousand objects below one prefix."""
    session.call("kv/put", stored_object("ConfigMap", "ci", session.rng.randrange(1000), 400))


def list_everything(session: Session) -> None:
    """Reads all objects with their values."""
    session.call("kv/range", {"key": b"/registry/", "range_end": b"/registry0"})


def use_v2(session: Session) -> None:
    """Reads a setting, or registers a service with a TTL."""
    rng = session.rng
    if rng.random() < 0.8:
        session.request("GET", f"/v2/keys{rng.choice(list(SETTINGS))}")
    else:
        host = f"/v2/keys/services/{rng.choice(SERVICES)}/host{rng.randrange(6)}"
        form = {"value": f"10.0.{rng.randrange(4)}.{rng.randrange(250)}:8080", "ttl": 60}
        session.request("PUT", host, urlencode(form).encode())


def watch_pods(session: Session) -> None:
    """Receives the changes of all pods until the member stops or the connection is closed."""
    pods = {"key": b"/registry/pods/", "range_end": b"/registry/pods0"}
    session.connection.request("POST", "/v3/watch", msgspec.json.encode({"create_request": pods}))
    for _ in session.connection.getresponse():
        pass


CLIENTS: Final = (
    *(Simulated(f"127.0.0.1{n}", "kube-apiserver/v1.34", reconcile, 0.04) for n in (1, 2, 3)),
    *[Simulated("127.0.0.57", "ci-runner/2.4", flood, 0.005)] * 3,
    Simulated("127.0.0.83", "inventory-sync/0.9", list_everything, 5),
    Simulated("127.0.0.21", "python-etcd/0.4.5", use_v2, 0.05),
    *(Simulated(f"127.0.0.1{n}", "", watch_pods, 0) for n in (1, 2, 3)),
)


@contextlib.contextmanager
def background_load(cluster: Cluster) -> Iterator[None]:
    """Stores the initial keys, and runs the clients for the duration of the block."""
    populate(cluster.leader())
    stop = threading.Event()
    for number, client in enumerate(CLIENTS):
        server = cluster.servers[number % len(cluster.servers)]
        # A watch blocks until its member stops, so the threads are not joined.
        threading.Thread(target=run_client, args=(client, server, stop), daemon=True).start()
    try:
        yield
    finally:
        stop.set()


def populate(server: Server) -> None:
    """Stores v2's settings, the Kubernetes objects, and some locks with their waiters."""
    for key, value in SETTINGS.items():
        put(server, key, value)
    puts = [
        {"request_put": stored_object(kind, SERVICES[number % len(SERVICES)], number, size)}
        for kind, count, size in RESOURCES
        for number in range(count)
    ]
    for first in range(0, len(puts), PUTS_PER_TRANSACTION):
        call_v3(server, "kv/txn", {"success": puts[first : first + PUTS_PER_TRANSACTION]})
    for worker in (b"worker-7", b"worker-2", b"worker-4"):
        contend(server, b"/locks/nightly-backup", worker)
    contend(server, b"/locks/schema", b"migrate-42")


def run_client(client: Simulated, server: Server, stop: threading.Event) -> None:
    """Runs a client until `stop` is set. It reconnects after errors."""
    while not stop.wait(RECONNECT_DELAY_SECONDS):
        session = Session(server, client.address, client.agent)
        with (
            contextlib.suppress(OSError, http.client.HTTPException),
            contextlib.closing(session.connection),
        ):
            while not stop.wait(client.pause_seconds * session.rng.uniform(0.5, 1.5)):
                client.act(session)
