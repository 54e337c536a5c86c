"""Imitates the storage layer and the watch cache of Kubernetes' apiserver.

It sends the same requests as the real apiserver (v3 contract 9.1), so tests can cover them without
installing Kubernetes. tests/e2e/kubernetes runs the real one.
"""

import queue
import re
import time
from base64 import b64decode
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from tests.harness.clients.v3 import to_base64
from tests.harness.clients.v3_messages import Client, Stream
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS

PROGRESS_NOTIFY_FLAG: Final = "--experimental-watch-progress-notify-interval=1s"
"""Kubernetes' manifests use 5s, which would slow the tests down."""

COMPACTION_KEY: Final = "compact_rev_key"
"""Apiservers use the version of this key to agree on which of them compacts."""

LIST_PAGE_SIZE: Final = 500
INFORMER_PAGE_SIZE: Final = 10
PROGRESS_REQUEST_INTERVAL_SECONDS: Final = 0.1

Json = dict[str, Any]


class Object(NamedTuple):
    """A stored Kubernetes object and the revision of its last change."""

    key: str
    value: str
    revision: int


class StoreError(Exception):
    """The store responded with an error."""


def _prefix_range(prefix: str) -> Json:
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": to_base64(prefix), "range_end": to_base64(end)}


def _parse_object(kv: Json) -> Object:
    return Object(_decode(kv["key"]), _decode(kv.get("value", "")), int(kv["mod_revision"]))


def _decode(data: str) -> str:
    return b64decode(data).decode()


class Storage:
    """One apiserver's connection to the store."""

    def __init__(self, server: Server, timeout: float = TIMEOUT_SECONDS) -> None:
        """Connects to `server`. `timeout` is the deadline of each request, in seconds."""
        self.client = Client(server)
        self._timeout = timeout
        version = self.call("Maintenance/Status")["version"]
        self.supports_progress_requests = _supports_progress_requests(version)

    def call(self, method: str, **message: Any) -> Json:
        """Calls a gRPC method and returns the response. Raises StoreError."""
        request = {"method": f"etcdserverpb.{method}", "message": message, "timeout": self._timeout}
        result = self.client.grpc(request)
        if result["code"]:
            raise StoreError(result["details"])
        response: Json = result["message"]
        return response

    def create(self, key: str, value: str, lease: str = "0") -> int:
        """Creates an object and returns its revision, or 0 if the key already exists."""
        put = {"key": to_base64(key), "value": to_base64(value), "lease": lease}
        compare = {"key": to_base64(key), "target": "MOD", "mod_revision": "0"}
        response = self.call("KV/Txn", compare=[compare], success=[{"request_put": put}])
        return int(response["header"]["revision"]) if "succeeded" in response else 0

    def change(self, key: str, revision: int, value: str | None) -> int | Object:
        """Updates an object that is still at `revision`, or deletes it if `value` is None.

        Returns the new revision, or the current object if there is a conflict.
        """
        target = {"key": to_base64(key)}
        if value is None:
            operation = {"request_delete_range": target}
        else:
            operation = {"request_put": {**target, "value": to_base64(value)}}
        compare = {**target, "target": "MOD", "mod_revision": str(revision)}
        failure = [{"request_range": target}]
        response = self.call("KV/Txn", compare=[compare], success=[operation], failure=failure)
        if "succeeded" in response:
            return int(response["header"]["revision"])
        return _parse_object(response["responses"][0]["response_range"]["kvs"][0])

    def pages(
        self, prefix: str, limit: int, revision: int = 0
    ) -> Iterator[tuple[int, list[Object]]]:
        """Yields (revision, objects) for each page. The first page fixes the revision for all."""
        key_range = _prefix_range(prefix)
        while True:
            page = self.call("KV/Range", **key_range, limit=str(limit), revision=str(revision))
            revision = revision or int(page["header"]["revision"])
            objects = [_parse_object(kv) for kv in page.get("kvs", ())]
            yield revision, objects
            if not page.get("more"):
                return
            # Appending a zero byte gives the smallest key after the last one.
            key_range["key"] = to_base64(objects[-1].key + "\0")

    def all(self, prefix: str, revision: int = 0) -> dict[str, Object]:
        """Returns all objects by key, at `revision` or else at the current revision."""
        pages = self.pages(prefix, LIST_PAGE_SIZE, revision)
        return {item.key: item for _, page in pages for item in page}

    def revision(self) -> int:
        """Returns the current revision."""
        response = self.call("KV/Range", **_prefix_range("/registry/"), count_only=True)
        return int(response["header"]["revision"])

    def compact(self, version: int, revision: int) -> int:
        """Compacts, unless another apiserver has advanced COMPACTION_KEY beyond `version`.

        Returns the version to pass next time.
        """
        target = {"key": to_base64(COMPACTION_KEY)}
        compare = {**target, "target": "VERSION", "version": str(version)}
        put = {"request_put": {**target, "value": to_base64(str(revision))}}
        failure = [{"request_range": target}]
        response = self.call("KV/Txn", compare=[compare], success=[put], failure=failure)
        if "succeeded" not in response:
            return int(response["responses"][0]["response_range"]["kvs"][0]["version"])
        self.call("KV/Compact", revision=str(revision))
        return version + 1


def _supports_progress_requests(version: str) -> bool:
    """Returns whether the apiserver trusts watch progress requests on this etcd version."""
    _, minor, patch = map(int, re.findall(r"\d+", version)[:3])
    return (minor, patch) >= (5, 13) or (minor == 4 and patch >= 31)


class Informer:
    """Caches all objects below a prefix: it lists them, and then watches from that revision."""

    def __init__(self, storage: Storage, prefix: str, since: int = 0) -> None:
        """Starts the watch. With `since`, it skips the list and resumes after that revision."""
        self._storage = storage
        self._prefix = prefix
        self.objects: dict[str, Object] = {}
        self.revision = since
        self.events: list[tuple[Object, str]] = []
        """Holds the object and the previous value of each event received."""
        if not since:
            for revision, page in storage.pages(prefix, INFORMER_PAGE_SIZE):
                self.revision = revision
                self.objects |= {item.key: item for item in page}
        request = {"method": "etcdserverpb.Watch/Watch", "metadata": {"hasleader": "true"}}
        self._stream = Stream(storage.client.channel, request)
        options = {"prev_kv": True, "progress_notify": True, "start_revision": self.revision + 1}
        self._stream.send({"create_request": {**_prefix_range(prefix), **options}})
        self._apply(self._stream.receive(TIMEOUT_SECONDS))

    def wait(self, revision: int) -> None:
        """Applies watch responses until the cache has reached `revision`."""
        while self.revision < revision:
            self._apply(self._stream.receive(TIMEOUT_SECONDS))

    def _wait_with_progress_requests(self, revision: int) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        is_idle = True
        while self.revision < revision:
            assert time.monotonic() < deadline, f"no progress after revision {self.revision}"
            # A request after every response would produce responses faster than they are read.
            if is_idle:
                self._stream.send({"progress_request": {}})
            try:
                self._apply(self._stream.receive(PROGRESS_REQUEST_INTERVAL_SECONDS))
                is_idle = False
            except queue.Empty:
                is_idle = True

    def _apply(self, response: Json) -> None:
        if "compact_revision" in response:
            raise StoreError(f"compacted: {response['compact_revision']}")
        if "created" in response:
            return
        self.revision = int(response["header"]["revision"])
        for event in response.get("events", ()):
            item = _parse_object(event["kv"])
            self.revision = item.revision
            self.events.append((item, _decode(event.get("prev_kv", {}).get("value", ""))))
            if event.get("type") == "DELETE":
                del self.objects[item.key]
            else:
                self.objects[item.key] = item

    def read(self) -> dict[str, Object]:
        """Returns the current objects, from the cache if the store can confirm it is up to date."""
        if self._storage.supports_progress_requests:
            self._wait_with_progress_requests(self._storage.revision())
            return dict(self.objects)
        return self._storage.all(self._prefix)
