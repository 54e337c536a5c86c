"""Small programs that cases/commands.py times: `python -m loadtest.scripts NAME ARGUMENT...`.

They import only what they use, and take the server from ETCDCTL_ENDPOINTS.
"""

import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlencode, urlsplit

VALUE = json.dumps({"host": "10.0.0.1", "port": 8080, "tags": ["blue", "eu-west"], "weight": 100})
_GETS = 1000
_THREADS = 16
_FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def puts(port: int, directory: str, keys: int | str) -> None:
    """Writes v2 keys on several connections, as a script would in the place of `vardctl load`."""

    def write(first: int) -> None:
        with closing(HTTPConnection("127.0.0.1", port)) as connection:
            for number in range(first, int(keys), _THREADS):
                body = urlencode({"value": VALUE})
                connection.request("PUT", f"/v2/keys{directory}/k{number}", body, _FORM)
                assert "node" in json.load(connection.getresponse())

    with ThreadPoolExecutor(_THREADS) as pool:
        list(pool.map(write, range(_THREADS)))


def http_gets(port: int) -> None:
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        for _ in range(_GETS):
            connection.request("GET", "/v2/keys/bench/k0?quorum=true")
            assert json.load(connection.getresponse())["node"]["value"] == VALUE


def client_gets(port: int) -> None:
    from vard_http.client import Client

    with Client(f"http://127.0.0.1:{port}") as client:
        for _ in range(_GETS):
            assert client.get("/bench/k0").node.value == VALUE


def client_watch(port: int, events: str) -> None:
    from vard_http.client import v3

    with v3.Client(f"http://127.0.0.1:{port}") as client:
        watch = client.watch("/bench/", prefix=True, revision=2)
        for _ in range(int(events)):
            sys.stdout.write(f"{next(watch).kv.text}\n")


if __name__ == "__main__":
    script = globals()[sys.argv[1].replace("-", "_")]
    script(urlsplit(os.environ["ETCDCTL_ENDPOINTS"]).port, *sys.argv[2:])
