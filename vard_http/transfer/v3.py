"""Copying the keys of one v3 API into another over HTTP, both of them at work.

Keys are read page by page at one revision from both sides, in the same order, and compared on the
way: neither side is ever in memory as a whole.
"""

import contextlib
import json
from base64 import b64decode
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, BinaryIO, Final, TypeVar

from vard_http.client.requests import Call, json_request
from vard_http.client.v3 import Client, Conflict, KeyValue, Refused, V3Missing, keys
from vard_http.client.v3.messages import COMPACTED, Lines, ask
from vard_http.transfer import TransferError
from vard_http.transfer.tree import some

PASSES: Final = 10

_BATCH_KEYS: Final = 100
_BATCH_BYTES: Final = 1 << 20
"""Below what etcd takes in one transaction by default."""

T = TypeVar("T")


class Side:
    """The v3 API of one server, by its JSON gateway."""

    def __init__(self, client: Client) -> None:
        """Raises V3Missing; Refused if the server does not let `client` in."""
        self.url = client.endpoints[0]
        self._client = client
        self.revision()

    def ask(self, path: str, **message: Any) -> Mapping[str, Any]:
        """The answer of a method. Raises Refused, V3Missing, ClientError."""
        return self.call(ask(path, message))

    def call(self, call: Call[T]) -> T:
        """Make a call; raises the same, and what it raises."""
        try:
            return self._client.call(call)
        except Refused as refusal:
            raise Refused(f"{self.url}: {refusal}", refusal.code) from None
        except V3Missing:
            raise V3Missing(f"{self.url} has no v3 API") from None

    @property
    def has_users(self) -> bool:
        """Whether authentication is on there, and we are logged in."""
        return bool(self._client.api.token)

    @property
    def takes_hashes(self) -> bool:
        """Whether it is vard_http, to which a user can be added by the hash of his password."""
        return self._client.request("POST", "/vard/backup").status != HTTPStatus.NOT_FOUND

    def download(self, file: BinaryIO) -> None:
        """Write its database to `file`, as `etcdctl snapshot save` does."""
        request = json_request("POST", "/v3/maintenance/snapshot", {})
        lines = Lines()
        for piece in self._client.stream(request, self.url):
            for part in map(json.loads, lines.feed(piece)):
                if "error" in part:
                    raise Refused(f"{self.url}: {part['error']}", 0)
                file.write(b64decode(part["result"].get("blob", "")))

    def all_keys(self) -> Iterator[KeyValue]:
        """All keys as they were when the first was read. Raises Refused if that is compacted."""
        first: bytes | None = b"\0"
        revision = 0
        while first is not None:
            page = self.call(keys.read_page(first, b"\0", revision))
            yield from page.keys
            first, revision = page.next, revision or page.revision

    def revision(self) -> int:
        return self.call(keys.read_page(b"\0", b"", 0)).revision


def copy_v3(
    source: Side, target: Side, progress: Callable[[int], None], *, overwrite: bool = False
) -> Sequence[str]:
    """Make `target` contain all keys of `source`, with their leases, and compare both at the end.

    Returns what came of it.

    What is there already is passed over, so a copy that broke off goes on where it was. No key that
    is different in the target is changed unless `overwrite`, or unless this copy wrote it, and then
    only if nobody else changes it meanwhile. `progress` gets the number of keys written.

    Raises TransferError: for keys in the way, or if the source changes faster than it is copied.
    """
    copying = _Copying(source, target, progress, overwrite=overwrite)
    for _ in range(PASSES):
        try:
            if report := copying.run():
                return report
        except Refused as refusal:
            if refusal.code != COMPACTED:  # after a compaction the next pass reads a newer revision
                raise
    raise TransferError(
        f"{source.url} changes faster than it can be copied; stop its writers, then run this again"
    )


@dataclass
class _Copying:
    """Passes over both sides; each pass writes the keys that it finds different."""

    source: Side
    target: Side
    progress: Callable[[int], None]
    overwrite: bool
    _written: int = 0
    _ours: set[int] = field(default_factory=set)
    """Revisions of the target that this copy made."""
    _leases: dict[int, bool] = field(default_factory=dict)
    """For each lease of the source, whether the target has it now."""
    _batch: list[tuple[KeyValue, int]] = field(default_factory=list)
    """What is to be put next, each with the revision of what it replaces."""

    def run(self) -> Sequence[str]:
        """One pass; returns the report, or nothing if it had to write and another must follow."""
        keys = extra = different = 0
        in_the_way: list[bytes] = []
        found = self.target.all_keys()
        theirs = next(found, None)
        revision = self.source.revision()
        for wanted in self.source.all_keys():
            keys += 1
            while theirs is not None and theirs.key < wanted.key:
                extra += 1
                theirs = next(found, None)
            there = None
            if theirs is not None and theirs.key == wanted.key:
                there, theirs = theirs, next(found, None)
            if there is not None and there[:3] == wanted[:3]:
                continue
            if there is None or self.overwrite or there.revision in self._ours:
                different += 1
                self._put(wanted, 0 if there is None else there.revision)
            else:
                in_the_way.append(wanted.key)
        self._flush()
        if different:
            return ()
        target = self.target.url
        if in_the_way:
            raise TransferError(
                f"{len(in_the_way)} keys are different in {target}, and were left alone:"
                f" {some(in_the_way)}; all others are there. --overwrite gives them the source's"
                " values"
            )
        extra += (theirs is not None) + sum(1 for _ in found)
        told = (
            f"{target} has all {keys} keys that the v3 API of {self.source.url} has at revision"
            f" {revision}; {self._written} were written"
        )
        return [told, f"{extra} more keys are only in {target}"] if extra else [told]

    def _put(self, wanted: KeyValue, replaces: int) -> None:
        if wanted.lease and not self._has_lease(wanted.lease):
            return  # it ends, and the key with it
        self._batch.append((wanted, replaces))
        size = sum(len(kv.key) + len(kv.value) for kv, _ in self._batch)
        if len(self._batch) == _BATCH_KEYS or size >= _BATCH_BYTES:
            self._flush()

    def _flush(self) -> None:
        """Write a batch, unless somebody has changed one of its keys: the next pass sees that."""
        if not self._batch:
            return
        compare = [keys.changed_at(kv.key, replaces) for kv, replaces in self._batch]
        wanted = [keys.written(kv.key, kv.value, kv.lease) for kv, _ in self._batch]
        with contextlib.suppress(Conflict):
            self._ours.add(self.target.call(keys.commit(compare, wanted).repeatable()))
            self._written += len(self._batch)
            self.progress(self._written)
        self._batch = []

    def _has_lease(self, lease: int) -> bool:
        """Give the target a lease of the source, with its full time; False if it has ended."""
        if lease not in self._leases:
            left = self.source.ask("kv/lease/timetolive", ID=lease)
            self._leases[lease] = "grantedTTL" in left
            if self._leases[lease]:
                try:
                    self.target.ask("lease/grant", ID=lease, TTL=left["grantedTTL"])
                except Refused as refusal:
                    if not refusal.lease_exists:
                        raise
        return self._leases[lease]
