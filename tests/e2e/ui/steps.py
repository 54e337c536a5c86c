"""The steps that the UI tests share, both in the browser and through the APIs."""

import base64
import contextlib
import itertools
import json
import re
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import msgspec
from playwright.sync_api import Locator, Page, expect

from tests.harness.clients.wire import FORM
from tests.harness.servers.processes import Server

WRITERS = 32


def put(server: Server, key: str, value: str, query: str = "") -> None:
    """Sets a v2 key."""
    with server.connect() as connection:
        body = urlencode({"value": value}).encode()
        target = f"/v2/keys{quote(key)}?{query}"
        response = connection.request("PUT", target, {"Content-Type": FORM}, body)
    assert response.status in (200, 201), response.body


def fill(server: Server, count: int) -> None:
    """Puts `count` keys into /many, on many connections so that the writes are batched."""

    def write_share(first: int) -> None:
        with server.connect() as connection:
            for number in range(first, count, WRITERS):
                target = f"/v2/keys/many/key{number:04d}"
                connection.request("PUT", target, {"Content-Type": FORM}, b"value=1")

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write_share, range(WRITERS)))


@contextlib.contextmanager
def writing(server: Server, keys: Sequence[str]) -> Iterator[None]:
    """Writes increasing numbers to `keys`, about 50 times a second, during the block."""
    stop = threading.Event()

    def write() -> None:
        with server.connect() as connection:
            for number in itertools.count():
                target = f"/v2/keys{keys[number % len(keys)]}"
                connection.request("PUT", target, {"Content-Type": FORM}, b"value=%d" % number)
                if stop.wait(0.02):
                    return

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()


def value(server: Server, key: str) -> str | None:
    """Returns the value of a v2 key by a quorum read, or None if it does not exist."""
    with server.connect() as connection:
        response = connection.request("GET", f"/v2/keys{quote(key)}?quorum=true")
    node = json.loads(response.body).get("node")
    return node["value"] if node else None


def row(page: Page, name: str) -> Locator:
    """Returns a member's row in the member table."""
    return page.locator(".members tbody tr").filter(has=page.get_by_text(name, exact=True))


def tile(page: Page, name: str) -> Locator:
    """Returns the value of a visible tile."""
    tiles = page.locator(".tiles > div:visible")
    return tiles.filter(has=page.get_by_text(name, exact=True)).locator("b")


def records(page: Page, table: str) -> Locator:
    """Returns the rows of a table in the Traffic, Storage or Locks view."""
    return page.get_by_role("table", name=table, exact=True).locator("tbody tr")


def node(page: Page, name: str) -> Locator:
    """Returns a key's row in the tree."""
    exactly = re.compile(f"^{re.escape(name)}$")
    return page.get_by_role("treeitem").filter(has=page.locator(".name", has_text=exactly))


def press(view: Page | Locator, name: str) -> None:
    """Clicks the button with exactly this name."""
    view.get_by_role("button", name=name, exact=True).click()


def sign_in(page: Page, user: str) -> None:
    """Signs in as a user whose password is the same as the name."""
    page.click("#sign-in")
    page.get_by_label("User").fill(user)
    page.get_by_label("Password").fill(user)
    page.keyboard.press("Enter")
    expect_user(page, user)


def expect_user(page: Page, user: str) -> None:
    """Waits until the header names a user. The page is hidden while it is loaded again."""
    expect(page.locator("#sign-in:visible")).to_have_text(user)


def open_key(page: Page, key: str) -> Locator:
    """Opens a v2 key and returns its value field."""
    page.keyboard.press("/")
    page.keyboard.type(key)
    page.keyboard.press("Enter")
    expect(page.locator("h2.path")).to_have_text(key)
    return page.get_by_label("Value", exact=True)


def edit(view: Page | Locator, text: str) -> Locator:
    """Replaces the shown value with `text` without saving it, and returns the value field."""
    view.get_by_role("button", name="Edit", exact=True).click()
    field = view.get_by_label("Value", exact=True)
    field.fill(text)
    return field


def open_events(page: Page) -> None:
    """Opens the Events view and waits until it receives events."""
    page.keyboard.press("3")
    count = page.get_by_role("status").filter(has_text=re.compile(r"^[\d,]+ events?$"))
    expect(count).to_be_visible()


def start_import(page: Page, path: Path, into: str | None = None) -> Locator:
    """Chooses a file to import, and returns the dialog."""
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Import").click()
    chooser.value.set_files(path)
    dialog = page.get_by_role("dialog")
    if into is not None:
        dialog.get_by_label("Into").fill(into)
    return dialog


def finish_import(dialog: Locator) -> None:
    """Writes everything that the dialog previews."""
    dialog.get_by_role("button", name="Import everything").click()
    expect(dialog).to_have_count(0)


def write_dump(path: Path, **fields: Any) -> Path:
    """Writes a dump with the given fields."""
    path.write_text(json.dumps({"format": "vardctl-dump", "version": 1, **fields}))
    return path


def call_v3(server: Server, name: str, body: dict[str, Any], token: str = "") -> Any:
    """Calls /v3/NAME and returns the parsed response. Bytes in `body` are sent as base64."""
    headers = {"Authorization": token} if token else {}
    with server.connect() as connection:
        response = connection.request("POST", f"/v3/{name}", headers, msgspec.json.encode(body))
    assert response.status == 200, response.body
    return json.loads(response.body)


def put_v3(server: Server, key: bytes, value: bytes, **more: Any) -> None:
    """Puts a v3 key. `more` has further fields of the request."""
    call_v3(server, "kv/put", {"key": key, "value": value, **more})


def value_v3(server: Server, key: bytes) -> bytes | None:
    """Returns the value of a v3 key, or None if it does not exist."""
    kvs = call_v3(server, "kv/range", {"key": key}).get("kvs")
    return base64.b64decode(kvs[0].get("value", "")) if kvs else None


def fill_v3(server: Server, prefix: bytes, count: int) -> None:
    """Puts `count` keys that begin with `prefix`, 100 per transaction."""
    for first in range(0, count, 100):
        puts = [
            {"request_put": {"key": b"%b%06d" % (prefix, number)}}
            for number in range(first, min(count, first + 100))
        ]
        call_v3(server, "kv/txn", {"success": puts})


def contend(server: Server, name: bytes, value: bytes = b"") -> str:
    """Queues for a lock as etcd's clients do, and returns the new lease's ID in hexadecimal."""
    lease = int(call_v3(server, "lease/grant", {"TTL": 600})["ID"])
    put_v3(server, b"%b/%x" % (name, lease), value, lease=lease)
    return f"{lease:x}"


def kubernetes_object(kind: str, namespace: str, name: str, padding_bytes: int = 0) -> bytes:
    """Returns a value as the API server stores it: a magic number and a runtime.Unknown message."""
    metadata = _field(1, name.encode()) + _field(3, namespace.encode())
    raw = _field(1, metadata) + _field(2, b"x" * padding_bytes)
    return b"k8s\0" + _field(1, _field(1, b"v1") + _field(2, kind.encode())) + _field(2, raw)


def _field(number: int, content: bytes) -> bytes:
    """Encodes a protobuf field of wire type 2. Its length has seven bits in each byte."""
    encoded = [number << 3 | 2]
    length = len(content)
    while length > 0x7F:
        encoded.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*encoded, length]) + content


def open_v3(page: Page, key: str) -> Locator:
    """Opens a v3 key and returns the v3 Keys view."""
    page.keyboard.press("2")
    page.get_by_role("button", name="v3", exact=True).click()
    view = page.locator("#keys-v3")
    view.get_by_label("Search keys").fill(key)
    page.keyboard.press("Enter")
    expect(view.locator("h2.path")).to_have_text(key)
    return view
