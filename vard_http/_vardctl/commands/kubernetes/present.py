"""Reads the objects that exist now, and writes a plan. Both work on etcd too."""

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from vard_http._kubernetes.decoding import Document
from vard_http._kubernetes.objects import SERVICES, Object, by_key
from vard_http._kubernetes.undelete import Put
from vard_http._vardctl.apis.v3.ranges import KeyRange, Snapshot
from vard_http._vardctl.commands.kubernetes.scan import PAGE_TIMEOUT_SECONDS
from vard_http.client import v3
from vard_http.client._tree import text_of
from vard_http.client.requests import raw
from vard_http.client.v3._batches import Batcher, size_of_write
from vard_http.client.v3.keys import commit, compare_mod_revision, put_operation

_BATCH_PUTS: Final = 50
"""By default, etcd allows 128 comparisons in a transaction. A put adds up to two."""

PAUSE_SECONDS: Final = 2.0
"""Controllers usually see a write within milliseconds, but nothing in the store confirms it."""


class StoredPresent:
    """Implements `_kubernetes.undelete.Present`, and reads nothing twice."""

    def __init__(self, client: v3.Client, prefix: bytes) -> None:
        self._snapshot = Snapshot(client, timeout=PAGE_TIMEOUT_SECONDS)
        self._prefix = prefix
        self._ranges: dict[KeyRange, dict[str, Object]] = {}
        self._directories: dict[str, list[str]] = {}
        self._names: dict[str, set[str]] = {}

    def get(self, key: str) -> Object | None:
        return self._read(KeyRange(self._prefix + raw(key))).get(key)

    def below(self, directory: str) -> Mapping[str, Object]:
        return self._read(KeyRange.of_prefix(self._prefix + raw(f"{directory}/")))

    def has(self, each: Object) -> bool:
        """Returns whether an object's key exists. It lists the keys beside it, without values."""
        directory = f"{each.key.rpartition('/')[0]}/"
        if directory not in self._names:
            key_range = KeyRange.of_prefix(self._prefix + raw(directory))
            listed = self._snapshot.keys(key_range, values=False)
            self._names[directory] = {self._relative(kv.key) for kv in listed}
        return each.key in self._names[directory]

    def is_empty(self) -> bool:
        return next(self._snapshot.children(self._prefix), None) is None

    def find_owner(self, reference: Document, namespace: str) -> Object | None:
        # A reference has a kind, from which the resource in the key cannot be derived.
        group = str(reference.get("apiVersion")).partition("/")[0]
        top = self._subdirectories("")
        is_custom = "." in group and f"{group}/" in top
        for resource in self._subdirectories(f"{group}/") if is_custom else (*top, f"{SERVICES}/"):
            for directory in (f"{resource}{namespace}/", resource):
                found = self.get(f"{directory}{reference.get('name')}")
                if found and found.uid == reference.get("uid"):
                    return found
        return None

    def _subdirectories(self, directory: str) -> list[str]:
        if directory not in self._directories:
            children = self._snapshot.children(self._prefix + raw(directory))
            self._directories[directory] = [self._relative(name) for name, kv in children if not kv]
        return self._directories[directory]

    def _read(self, key_range: KeyRange) -> dict[str, Object]:
        if key_range not in self._ranges:
            self._ranges[key_range] = by_key(
                Object(self._relative(kv.key), kv.value, kv.revision, kv.created)
                for kv in self._snapshot.keys(key_range)
            )
        return self._ranges[key_range]

    def _relative(self, key: bytes) -> str:
        return text_of(key.removeprefix(self._prefix))


def wait_for_controllers() -> None:
    time.sleep(PAUSE_SECONDS)


def write(client: v3.Client, prefix: bytes, puts: Iterable[Put]) -> None:
    """Writes the puts in conditional transactions.

    Stops at the first transaction whose conditions fail, and raises Conflict.
    """

    def send(batch: Sequence[Put]) -> None:
        conditions = {key: revision for put in batch for key, revision in put.conditions.items()}
        call = commit(
            [compare_mod_revision(prefix + raw(key), at) for key, at in conditions.items()],
            [put_operation(prefix + raw(put.key), put.value, 0) for put in batch],
        )
        client.call(replace(call, timeout=PAGE_TIMEOUT_SECONDS))

    batcher = Batcher(send, lambda put: size_of_write(put.key, put.value), max_writes=_BATCH_PUTS)
    for run in _split_at_pauses(puts):
        if run[0].needs_pause:
            wait_for_controllers()
        for _, error in batcher.send(run):
            if error is not None:
                raise error


def _split_at_pauses(puts: Iterable[Put]) -> Iterator[list[Put]]:
    run: list[Put] = []
    for put in puts:
        if run and put.needs_pause:
            yield run
            run = []
        run.append(put)
    if run:
        yield run
