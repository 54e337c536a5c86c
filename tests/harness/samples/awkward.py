"""Keys and values that tools tend to alter, and a store that reads and writes them exactly."""

from typing import Final
from urllib.parse import quote

from tests.harness.clients.wire import FORM
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._vardctl.apis.subtree import read_subtree
from vard_http.client import Client, KeyNotFound, v3

AWKWARD: Final = {
    b"mixed-line-ends": b"a\r\nb\nc\rd",
    b"crlf": b"a\r\nb\r\n",
    b"caf\xe9": b"caf\xe9",  # Latin-1, which is not UTF-8
    "caf\ufffd".encode(): "a real \ufffd".encode(),  # what v2's JSON makes of the key above
    "abc\u202etxt".encode(): "\u202ereversed".encode(),  # reverses the text after it
    b"\xff\x00": b"\xff\x00",  # the highest byte and the lowest
    rb"looks\x41": rb"C:\x41\\ \xff",
    b" spaces ": b" spaces \n\n",
    b"a%2Fb+c?d#e&f=g@1": b"a%20b+c&d=e;f",
    b"two\nlines": b"",
    "\ufeffgröße😀".encode(): "\ufeffgröße😀\u2028".encode(),  # a byte order mark, a line separator
    b"_hidden": b"\xed\xa0\x80\x1b[2J",  # an encoded surrogate, and a terminal's "clear screen"
    b"long": b"x" + "ä".encode() * 200,  # a listing cuts it within a character
}
"""Maps the last part of a key to its value."""


class Store:
    """Reads and writes the bytes of one API's keys, without the tools under test."""

    def __init__(self, server: Server, api: int) -> None:
        self.server = server
        self.api = api

    def put(self, key: bytes, value: bytes) -> None:
        """Sets a key."""
        if self.api == 3:
            with self._v3_client() as client:
                client.put(key, value)
            return
        with self.server.connect() as connection:
            body = f"value={quote(value, safe='')}".encode()
            target = f"/v2/keys{quote(key)}"
            response = connection.request("PUT", target, {"Content-Type": FORM}, body)
        assert response.status in (200, 201), response.body

    def fill(self, directory: bytes) -> None:
        """Puts all awkward keys into a directory."""
        for name, value in AWKWARD.items():
            self.put(b"%b/%b" % (directory, name), value)

    def below(self, directory: bytes) -> dict[bytes, bytes]:
        """Returns the values below a directory by their relative keys. v2 needs a backup."""
        prefix = directory + b"/"
        if self.api == 3:
            with self._v3_client() as client:
                return {kv.key.removeprefix(prefix): kv.value for kv in client.range(prefix)}
        with Client(self.server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as v2_client:
            try:
                tree = read_subtree(v2_client, directory, source="backup").tree
            except KeyNotFound:
                return {}
        values = {key.removeprefix(prefix): entry.value for key, entry in tree.items()}
        return {name: value for name, value in values.items() if value is not None}

    def revision(self) -> int:
        """Returns the current revision, or v2's index."""
        if self.api == 3:
            with self._v3_client() as client:
                return client.range("/none").revision
        with Client(self.server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as v2_client:
            return v2_client.get("/", quorum=True).etcd_index

    def _v3_client(self) -> v3.Client:
        return v3.Client(self.server.endpoint.client_url, timeout=TIMEOUT_SECONDS)
