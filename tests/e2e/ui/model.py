"""The world of the page's random test: a cluster with users, another client, and faults."""

import base64
import contextlib
import itertools
import json
from typing import NamedTuple
from urllib.parse import quote

from tests.e2e.ui.steps import call_v3
from tests.harness.clients.reports import b64
from tests.harness.clients.wire import FORM
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import v3

FAULTS = ("lost request", "lost response", "timeout", "repeated", "late", "rival")

_AS_ROOT = {"Authorization": f"Basic {b64('root:root')}", "Content-Type": FORM}
_WRITES = ("**/ui/v2/keys/**", "**/ui/v3/kv/txn")


class Entry(NamedTuple):
    value: bytes
    has_ttl: bool = False


def add_users(server):
    """Enables auth in both APIs. ann may write below /ann/, and also read below /shared/."""
    calls = [("role/add", {"name": "root"}), ("role/add", {"name": "ann"})]
    for user in ("root", "ann"):
        calls += [("user/add", {"name": user, "password": user})]
        calls += [("user/grant", {"user": user, "role": user})]
    for name, kind in ((b"/ann", "READWRITE"), (b"/shared", "READ")):
        permission = {"permType": kind, "key": name + b"/", "range_end": name + b"0"}
        calls += [("role/grant", {"name": "ann", "perm": permission})]
    for name, body in (*calls, ("enable", {})):
        call_v3(server, f"auth/{name}", body)
    rights = {"kv": {"read": ["/ann/*", "/shared/*"], "write": ["/ann/*"]}}
    for path, body in (
        ("users/root", {"user": "root", "password": "root"}),
        ("roles/ann", {"role": "ann", "permissions": rights}),
        ("users/ann", {"user": "ann", "password": "ann", "roles": ["ann"]}),
        ("enable", {}),
        ("roles/guest", {"role": "guest", "revoke": {"kv": {"read": ["/*"], "write": ["/*"]}}}),
    ):
        assert request_as_root(server, "PUT", f"/v2/auth/{path}", json.dumps(body)).status < 300


def request_as_root(server, method, target, body=""):
    with server.connect() as connection:
        return connection.request(method, target, _AS_ROOT, body.encode() or None)


class OtherClient:
    """Reads and writes both APIs as root, without the page."""

    def __init__(self, cluster):
        self._server = cluster.servers[0]
        urls = [server.endpoint.client_url for server in cluster.servers]
        self.v3 = v3.Client(urls, username="root", password="root", timeout=TIMEOUT_SECONDS)

    def close(self):
        self.v3.close()

    def put(self, api, key, value):
        if api == 3:
            self.v3.put(key, value)
        else:
            self._until_served("PUT", f"/v2/keys{quote(key)}", f"value={quote(value, safe='')}")

    def delete_all(self, api, directory):
        if api == 3:
            self.v3.delete(directory + b"/", prefix=True)
        else:
            self._until_served("DELETE", f"/v2/keys{quote(directory)}?recursive=true")

    def make_directory(self, key):
        self._until_served("PUT", f"/v2/keys{quote(key)}?dir=true")

    def revision(self, api):
        if api == 3:
            return self.v3.range("/none").revision
        response = self._until_served("PUT", "/v2/keys/_barrier")
        return json.loads(response.body)["node"]["modifiedIndex"]

    def read(self, api, directory):
        """Returns the keys below a directory, after all writes that are under way."""
        self.put(2, b"/_barrier", b"")
        if api == 3:
            return {
                kv.key: Entry(kv.value, bool(kv.lease)) for kv in self.v3.range(directory + b"/")
            }
        target = f"/ui/tree{quote(directory)}?base64=true&recursive=true&quorum=true"
        nodes = json.loads(self._until_served("GET", target).body)["nodes"]
        return {
            base64.b64decode(node["key"]): Entry(base64.b64decode(node["value"]), "ttl" in node)
            for node in nodes
            if "value" in node
        }

    def _until_served(self, *request):
        def send():
            response = request_as_root(self._server, *request)
            return response if response.status < 500 else None

        response = wait_until(send, "a leader")
        assert response.status < 300, response.body
        return response


def is_write(request):
    """Returns False for the two requests to a path of writes that only ask for a permission."""
    is_check = "prevIndex=9007199254740991" in request.url
    return not (is_check or '{"failure"' in (request.post_data or ""))


@contextlib.contextmanager
def writes_held(page, after):
    """Lets `after` writes of the page pass, and yields the list of the later ones, which wait."""
    held = []
    numbers = itertools.count()

    def intercept(route):
        if is_write(route.request) and next(numbers) >= after:
            held.append(route)
        else:
            route.continue_()

    for pattern in _WRITES:
        page.route(pattern, intercept)
    yield held
    for pattern in _WRITES:
        page.unroute(pattern)


class Fault:
    """Strikes the page's write with the number `position`, counted from 0, if there is one.

    The kind "rival" calls `meanwhile` before that write is sent.
    """

    def __init__(self, kind, position=0, meanwhile=None):
        self.kind = kind
        self.has_struck = False
        self._remaining = position
        self._meanwhile = meanwhile
        self._late = None

    @contextlib.contextmanager
    def on(self, page):
        """Intercepts the writes during the block. A late one arrives after it."""
        for pattern in _WRITES:
            page.route(pattern, self._intercept)
        yield self
        for pattern in _WRITES:
            page.unroute(pattern)
        if self._late:
            page.request.fetch(self._late)

    def _intercept(self, route):
        request = route.request
        if not is_write(request):
            return route.continue_()
        self._remaining -= 1
        if self._remaining != -1 or self.kind is None:
            return route.continue_()
        self.has_struck = True
        if self.kind == "rival":
            self._meanwhile()
        elif self.kind == "late":
            self._late = request
        elif self.kind != "lost request":
            route.fetch()
        if self.kind == "timeout":
            return route.fulfill(status=503, json={"message": "etcdserver: request timed out"})
        return route.continue_() if self.kind in ("rival", "repeated") else route.abort()
