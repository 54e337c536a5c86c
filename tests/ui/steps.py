"""What the tests of the page do again and again, in it and beside it."""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import re
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote, urlencode

import msgspec
from playwright.sync_api import Locator, Page, expect

from tests.harness.processes import Server
from tests.harness.wire import FORM

WRITERS = 32


def put(server: Server, key: str, value: str, query: str = "") -> None:
    with server.connect() as connection:
        body = urlencode({"value": value}).encode()
        target = f"/v2/keys{quote(key)}?{query}"
        answer = connection.request("PUT", target, {"Content-Type": FORM}, body)
    assert answer.status in (200, 201), answer.body


def fill(server: Server, count: int) -> None:
    """Put `count` keys into /many, on many connections, so that writes share a turn."""

    def some(first: int) -> None:
        with server.connect() as connection:
            for number in range(first, count, WRITERS):
                target = f"/v2/keys/many/key{number:04d}"
                connection.request("PUT", target, {"Content-Type": FORM}, b"value=1")

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(some, range(WRITERS)))


@contextlib.contextmanager
def writing(server: Server, keys: Sequence[str]) -> Iterator[None]:
    """Some 50 writes a second by somebody else, of growing numbers, until the end of the block."""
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
    with server.connect() as connection:
        answer = connection.request("GET", f"/v2/keys{quote(key)}?quorum=true")
    node = json.loads(answer.body).get("node")
    return node["value"] if node else None


def row(page: Page, name: str) -> Locator:
    """The member's row of the table."""
    return page.locator(".members tbody tr").filter(has=page.get_by_text(name, exact=True))


def node(page: Page, name: str) -> Locator:
    """The tree's row of a key."""
    exactly = re.compile(f"^{re.escape(name)}$")
    return page.get_by_role("treeitem").filter(has=page.locator(".name", has_text=exactly))


def open_key(page: Page, key: str) -> Locator:
    """Go to a key; its value's field."""
    page.keyboard.press("/")
    page.keyboard.type(key)
    page.keyboard.press("Enter")
    expect(page.locator("h2.path")).to_have_text(key)
    return page.get_by_label("Value", exact=True)


def edit(view: Page | Locator, text: str) -> Locator:
    """Put `text` in the place of the value that is shown, without saving it; its field."""
    view.get_by_role("button", name="Edit", exact=True).click()
    field = view.get_by_label("Value", exact=True)
    field.fill(text)
    return field


def open_events(page: Page) -> None:
    """Go to the events; from now on all are shown."""
    page.keyboard.press("3")
    count = page.get_by_role("status").filter(has_text=re.compile(r"^[\d,]+ events?$"))
    expect(count).to_be_visible()


def call_v3(server: Server, name: str, body: dict[str, Any], token: str = "") -> Any:
    """What /v3/NAME answers; bytes of the request are sent in base64."""
    sent = {"Authorization": token} if token else {}
    with server.connect() as connection:
        answer = connection.request("POST", f"/v3/{name}", sent, msgspec.json.encode(body))
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def put_v3(server: Server, key: bytes, value: bytes, **more: Any) -> None:
    call_v3(server, "kv/put", {"key": key, "value": value, **more})


def value_v3(server: Server, key: bytes) -> bytes | None:
    found = call_v3(server, "kv/range", {"key": key}).get("kvs")
    return base64.b64decode(found[0].get("value", "")) if found else None


def fill_v3(server: Server, prefix: bytes, count: int) -> None:
    """Put `count` keys that begin with `prefix`, a hundred a transaction."""
    for first in range(0, count, 100):
        puts = [
            {"request_put": {"key": b"%b%06d" % (prefix, number)}}
            for number in range(first, min(count, first + 100))
        ]
        call_v3(server, "kv/txn", {"success": puts})


def open_v3(page: Page, key: str) -> Locator:
    """Go to a key of v3; the view of these keys."""
    page.keyboard.press("2")
    page.get_by_role("button", name="v3", exact=True).click()
    view = page.locator("#keys-v3")
    view.get_by_label("Search keys").fill(key)
    page.keyboard.press("Enter")
    expect(view.locator("h2.path")).to_have_text(key)
    return view
