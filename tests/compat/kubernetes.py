"""What Kubernetes' apiserver asks of its store, and what its caches make of the answers.

The requests are those of its storage layer (contract 9.1).
"""

from __future__ import annotations

import queue
import re
from base64 import b64decode
from collections.abc import Iterator
from typing import Any, Final

from tests.conformance.v3client import TIMEOUT_SECONDS, Client, Stream
from tests.harness.processes import Server
from tests.harness.v3 import encoded

NOTIFIES: Final = "--experimental-watch-progress-notify-interval=1s"
"""Kubernetes' own manifests have 5s."""

COMPACTED: Final = "compact_rev_key"

Json = dict[str, Any]
Object = tuple[str, str, int]
"""Key, value and revision."""


class Refused(Exception):
    """The store's error."""


def _range(prefix: str) -> Json:
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": encoded(prefix), "range_end": encoded(end)}


def _object(kv: Json) -> Object:
    return _text(kv["key"]), _text(kv.get("value", "")), int(kv["mod_revision"])


def _text(data: str) -> str:
    return b64decode(data).decode()


class Storage:
    """One apiserver's way to the store."""

    def __init__(self, server: Server, timeout: float = TIMEOUT_SECONDS) -> None:
        """`timeout` is the seconds that each request may take."""
        self.client = Client(server)
        self._timeout = timeout
        version = self.ask("Maintenance/Status")["version"]
        self.tells_progress = _tells_progress(version)

    def ask(self, method: str, **message: Any) -> Json:
        """Raises Refused."""
        request = {"method": f"etcdserverpb.{method}", "message": message, "timeout": self._timeout}
        answer = self.client.grpc(request)
        if answer["code"]:
            raise Refused(answer["details"])
        found: Json = answer["message"]
        return found

    def create(self, key: str, value: str, lease: str = "0") -> int:
        """The object's revision, 0 if there is one already."""
        put = {"key": encoded(key), "value": encoded(value), "lease": lease}
        compare = {"key": encoded(key), "target": "MOD", "mod_revision": "0"}
        answer = self.ask("KV/Txn", compare=[compare], success=[{"request_put": put}])
        return int(answer["header"]["revision"]) if "succeeded" in answer else 0

    def change(self, key: str, revision: int, value: str | None) -> int | Object:
        """Update or delete what has that revision; the new one, or what is there instead."""
        name = {"key": encoded(key)}
        done = (
            {"request_delete_range": name}
            if value is None
            else {"request_put": {**name, "value": encoded(value)}}
        )
        compare = {**name, "target": "MOD", "mod_revision": str(revision)}
        failure = [{"request_range": name}]
        answer = self.ask("KV/Txn", compare=[compare], success=[done], failure=failure)
        if "succeeded" in answer:
            return int(answer["header"]["revision"])
        return _object(answer["responses"][0]["response_range"]["kvs"][0])

    def pages(
        self, prefix: str, limit: int, revision: int = 0
    ) -> Iterator[tuple[int, list[Object]]]:
        """All objects by pages, each with the revision of the first one."""
        wanted, more = _range(prefix), True
        while more:
            page = self.ask("KV/Range", **wanted, limit=str(limit), revision=str(revision))
            revision = revision or int(page["header"]["revision"])
            found = [_object(kv) for kv in page.get("kvs", ())]
            yield revision, found
            more = page.get("more", False)
            wanted["key"] = encoded(found[-1][0] + "\0") if found else ""

    def all(self, prefix: str, revision: int = 0) -> dict[str, Object]:
        """All objects by their key, now or at a revision."""
        return {one[0]: one for _, page in self.pages(prefix, 500, revision) for one in page}

    def revision(self) -> int:
        """The newest."""
        answer = self.ask("KV/Range", **_range("/registry/"), count_only=True)
        return int(answer["header"]["revision"])

    def compact(self, turn: int, revision: int) -> int:
        """Compact, unless another apiserver did in this turn; the next turn."""
        name = {"key": encoded(COMPACTED)}
        compare = {**name, "target": "VERSION", "version": str(turn)}
        put = {"request_put": {**name, "value": encoded(str(revision))}}
        failure = [{"request_range": name}]
        answer = self.ask("KV/Txn", compare=[compare], success=[put], failure=failure)
        if "succeeded" not in answer:
            return int(answer["responses"][0]["response_range"]["kvs"][0]["version"])
        self.ask("KV/Compact", revision=str(revision))
        return turn + 1


def _tells_progress(version: str) -> bool:
    """Whether the apiserver relies on requests for progress."""
    _, minor, patch = map(int, re.findall(r"\d+", version)[:3])
    return (minor, patch) >= (5, 13) or (minor == 4 and patch >= 31)


class Informer:
    """Knows all objects below a prefix: it lists them, then watches from that revision on."""

    def __init__(self, storage: Storage, prefix: str, since: int = 0) -> None:
        """With `since` it lists nothing, but goes on from that revision."""
        self._storage = storage
        self._prefix = prefix
        self.objects: dict[str, Object] = {}
        self.revision = since
        self.events: list[tuple[Object, str]] = []
        """What it was told, each with the value from before."""
        for revision, page in storage.pages(prefix, 10) if not since else ():
            self.revision = revision
            self.objects |= {found[0]: found for found in page}
        request = {"method": "etcdserverpb.Watch/Watch", "metadata": {"hasleader": "true"}}
        self._stream = Stream(storage.client.channel, request)
        options = {"prev_kv": True, "progress_notify": True, "start_revision": self.revision + 1}
        self._stream.send({"create_request": {**_range(prefix), **options}})
        self._take(self._stream.receive(10))

    def wait(self, revision: int, ask: bool = False) -> None:
        """Take events until all up to `revision` are here, asking how far they are or not."""
        silent = True
        while self.revision < revision:
            # Asking after each response would make more of them than are taken.
            if ask and silent:
                self._stream.send({"progress_request": {}})
            try:
                self._take(self._stream.receive(0.1 if ask else 10))
                silent = False
            except queue.Empty:
                silent = True
                assert ask, f"nothing came after revision {self.revision}"

    def _take(self, response: Json) -> None:
        if "compact_revision" in response:
            raise Refused(f"compacted: {response['compact_revision']}")
        if "created" in response:
            return
        self.revision = int(response["header"]["revision"])
        for event in response.get("events", ()):
            found = _object(event["kv"])
            self.revision = found[2]
            self.events.append((found, _text(event.get("prev_kv", {}).get("value", ""))))
            if event.get("type") == "DELETE":
                del self.objects[found[0]]
            else:
                self.objects[found[0]] = found

    def read(self) -> dict[str, Object]:
        """All objects as they are now: from the cache, if the store says how new that is."""
        if self._storage.tells_progress:
            self.wait(self._storage.revision(), ask=True)
            return dict(self.objects)
        return self._storage.all(self._prefix)
