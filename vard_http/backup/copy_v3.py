"""Copying keys, users and roles of one v3 API into another over HTTP, both of them at work.

Keys are read page by page at one revision from both sides, in the same order, and compared on the
way: neither side is ever in memory as a whole.

No answer about users has their passwords. But their hashes are in the snapshot that role root may
have of an etcd; it is read when there are users to be made.
"""

import contextlib
import json
import secrets
import tempfile
from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, BinaryIO, Final, TypeVar

from vard_http.backup.errors import TransferError
from vard_http.backup.etcd.bbolt import DatabaseReader
from vard_http.backup.etcd.directory import (
    MISSING_LEASE_SECONDS,
    is_importable_hash,
    missing_leases_note,
    skipped_passwords_note,
)
from vard_http.backup.status import print_status
from vard_http.backup.tree import summarize_paths
from vard_http.client.requests import Call, json_request
from vard_http.client.v3 import Client, Conflict, KeyValue, Refused, V3Missing, keys
from vard_http.client.v3.messages import COMPACTED, LineSplitter, rpc_call
from vard_http.v3.pb.administration import User
from vard_http.v3.pb.protobuf import DecodeError, decode

MAX_PASSES: Final = 10

_MAX_BATCH_KEYS: Final = 100
_MAX_BATCH_BYTES: Final = 1 << 20
"""Below what etcd takes in one transaction by default."""

T = TypeVar("T")

Grants = Mapping[tuple[str, str], frozenset[tuple[str, ...]]]
"""By ("role", name) type, key and range_end of permissions; by ("user", name) the roles."""

AuthRequest = tuple[str, dict[str, Any]]
"""A request that changes something: its path and its message."""

_ADD_USER: Final = "auth/user/add"


class V3Server:
    """The v3 API of one server, by its JSON gateway."""

    def __init__(self, client: Client) -> None:
        """Raises V3Missing; Refused if the server does not let `client` in."""
        self.url = client.endpoints[0]
        self._client = client
        self.revision()

    def rpc(self, path: str, **message: Any) -> Mapping[str, Any]:
        """The answer of a method. Raises Refused, V3Missing, ClientError."""
        return self.call(rpc_call(path, message))

    def call(self, call: Call[T]) -> T:
        """Make a call; raises the same, and what it raises."""
        try:
            return self._client.call(call)
        except Refused as refusal:
            raise Refused(f"{self.url}: {refusal}", refusal.code) from None
        except V3Missing:
            raise V3Missing(f"{self.url} has no v3 API") from None

    @property
    def is_authenticated(self) -> bool:
        """Whether authentication is on there, and we are logged in."""
        return bool(self._client.api.token)

    @property
    def accepts_password_hashes(self) -> bool:
        """Whether it is vard_http, to which a user can be added by the hash of his password."""
        return self._client.request("POST", "/vard/backup").status != HTTPStatus.NOT_FOUND

    def download(self, file: BinaryIO) -> None:
        """Write its database to `file`, as `etcdctl snapshot save` does."""
        request = json_request("POST", "/v3/maintenance/snapshot", {})
        lines = LineSplitter()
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


def copy_v3(source: V3Server, target: V3Server, *, overwrite: bool = False) -> Sequence[str]:
    """Make `target` contain all keys of `source`, with their leases, and compare both at the end.

    Returns what came of it.

    What is there already is passed over, so a copy that broke off goes on where it was. No key that
    is different in the target is changed unless `overwrite`, or unless this copy wrote it, and then
    only if nobody else changes it meanwhile. It says in passing how many are written.

    Raises TransferError: for keys in the way, or if the source changes faster than it is copied.
    """
    copying = _KeyCopier(source, target, overwrite=overwrite)
    for _ in range(MAX_PASSES):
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
class _KeyCopier:
    """Passes over both sides; each pass writes the keys that it finds different."""

    source: V3Server
    target: V3Server
    overwrite: bool
    _written: int = 0
    _ours: set[int] = field(default_factory=set)
    """Revisions of the target that this copy made."""
    _leases: dict[int, bool] = field(default_factory=dict)
    """For each lease of the source, whether the target has it now."""
    _ended: set[int] = field(default_factory=set)
    """Leases that the source lacked in the pass before: their keys should be gone by now."""
    _orphans: dict[bytes, int] = field(default_factory=dict)
    """Keys that have outlived their lease in the source, with its id."""
    _batch: list[tuple[KeyValue, int]] = field(default_factory=list)
    """What is to be put next, each with the revision of what it replaces."""

    def run(self) -> Sequence[str]:
        """One pass; returns the report, or nothing if it had to write and another must follow."""
        keys = extra = different = 0
        in_the_way: list[bytes] = []
        self._find_ended_leases()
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
                f" {summarize_paths(in_the_way)}; all others are there. --overwrite gives them"
                f" the source's"
                " values"
            )
        extra += (theirs is not None) + sum(1 for _ in found)
        told = (
            f"{target} has all {keys} keys that the v3 API of {self.source.url} has at revision"
            f" {revision}; {self._written} were written"
        )
        report = [told, f"{extra} more keys are only in {target}"] if extra else [told]
        return [*report, missing_leases_note(self._orphans)] if self._orphans else report

    def _find_ended_leases(self) -> None:
        """Note the leases that are gone; an expired one is listed until it is revoked."""
        if missing := {lease for lease, granted in self._leases.items() if not granted}:
            listed = self.source.rpc("kv/lease/leases").get("leases", ())
            self._ended |= missing - {int(lease["ID"]) for lease in listed}

    def _put(self, wanted: KeyValue, replaces: int) -> None:
        if wanted.lease in self._ended:
            self._orphans[wanted.key] = wanted.lease
            if not self._leases[wanted.lease]:
                self._grant(wanted.lease, MISSING_LEASE_SECONDS)
        if wanted.lease and not self._has_lease(wanted.lease):
            return  # it ends, and the key with it
        self._batch.append((wanted, replaces))
        size = sum(len(kv.key) + len(kv.value) for kv, _ in self._batch)
        if len(self._batch) == _MAX_BATCH_KEYS or size >= _MAX_BATCH_BYTES:
            self._flush()

    def _flush(self) -> None:
        """Write a batch, unless somebody has changed one of its keys: the next pass sees that."""
        if not self._batch:
            return
        compare = [keys.compare_mod_revision(kv.key, replaces) for kv, replaces in self._batch]
        wanted = [keys.put_operation(kv.key, kv.value, kv.lease) for kv, _ in self._batch]
        with contextlib.suppress(Conflict):
            self._ours.add(self.target.call(keys.commit(compare, wanted).repeatable()))
            self._written += len(self._batch)
            print_status(f"{self._written} keys of v3", transient=True)
        self._batch = []

    def _has_lease(self, lease: int) -> bool:
        """Give the target a lease of the source, with its full time; False if it has ended."""
        if lease not in self._leases:
            left = self.source.rpc("kv/lease/timetolive", ID=lease)
            self._leases[lease] = False
            if "grantedTTL" in left:
                self._grant(lease, int(left["grantedTTL"]))
        return self._leases[lease]

    def _grant(self, lease: int, seconds: int) -> None:
        try:
            self.target.rpc("lease/grant", ID=lease, TTL=seconds)
        except Refused as refusal:
            if not refusal.lease_exists:
                raise
        self._leases[lease] = True


def copy_accounts(source: V3Server, target: V3Server, *, overwrite: bool = False) -> Iterator[str]:
    """Make `target` have the users and roles of `source`, and compare both at the end.

    What is there already is passed over. Who has more there than in `source` is left alone, and
    users who are there keep their passwords, unless `overwrite`. If `source` asks who calls,
    `target` does from then on, too. Yields what the operator should know. Raises TransferError,
    also if somebody was left alone.
    """
    dear: set[str] = set()
    for _ in range(MAX_PASSES):
        wanted, found = _read_grants(source), _read_grants(target)
        steps = list(plan_auth_requests(wanted, found, overwrite=overwrite))
        if not steps:
            break
        stored = _stored_users(source) if any(path == _ADD_USER for path, _ in steps) else {}
        for path, message in steps:
            if path == _ADD_USER:
                user = stored.get(message["name"])
                if user is None:
                    break  # he has come since, or gone
                # If the hash is not taken, as by an etcd, nobody knows the password.
                message["password"] = secrets.token_urlsafe()
                message["hashedPassword"] = user.password.decode()
                if user.password and not is_importable_hash(user.password):
                    dear.add(user.name)
                if user.options is not None:
                    message["options"] = {"no_password": user.options.no_password}
            target.rpc(path, **message)
    else:
        raise TransferError(f"the users of {source.url} change faster than they can be copied")
    if more := [" ".join(name) for name, has in found.items() if has - wanted.get(name, has)]:
        raise TransferError(
            f"{', '.join(more)}: with more rights in {target.url}, and left alone; all other users"
            " and roles are there. --overwrite gives these the source's rights"
        )
    if not wanted:
        return
    yield f"{target.url} has all {len(wanted)} users and roles of the v3 API of {source.url}"
    if not target.accepts_password_hashes:
        yield "passwords did not come: `etcdctl user passwd` sets them; then `etcdctl auth enable`"
        return
    if overwrite:
        # That of root last, whose token may end with it.
        for user in sorted(_stored_users(source).values(), key=lambda user: user.name == "root"):
            if is_importable_hash(user.password):
                hashed = user.password.decode()
                target.rpc("auth/user/changepw", name=user.name, hashedPassword=hashed)
            elif user.password:
                dear.add(user.name)
    if dear:
        yield skipped_passwords_note(dear)
    if "root" in dear and not target.is_authenticated:
        yield "when root has one, `etcdctl auth enable` has all asked for passwords"
    elif source.is_authenticated and not target.is_authenticated:
        target.rpc("auth/enable")
        yield f"{target.url} asks for passwords from now on, as {source.url} does"


def _read_grants(side: V3Server) -> Grants:
    grants = {}
    for name in side.rpc("auth/role/list").get("roles", ()):
        grants["role", name] = _merge_permissions(
            side.rpc("auth/role/get", role=name).get("perm", ())
        )
    for name in side.rpc("auth/user/list").get("users", ()):
        granted = side.rpc("auth/user/get", name=name).get("roles", ())
        grants["user", name] = frozenset((role,) for role in granted)
    return grants


def _merge_permissions(permissions: Sequence[Mapping[str, str]]) -> frozenset[tuple[str, ...]]:
    """One for each range; etcd may have several, which mean what they allow together."""
    kinds: dict[tuple[str, str], str] = {}
    for one in permissions:
        bounds, kind = (one.get("key", ""), one.get("range_end", "")), one.get("permType", "READ")
        kinds[bounds] = kind if kinds.get(bounds, kind) == kind else "READWRITE"
    return frozenset((kind, *bounds) for bounds, kind in kinds.items())


def plan_auth_requests(wanted: Grants, found: Grants, *, overwrite: bool) -> Iterator[AuthRequest]:
    """The requests by which `found` comes to have what is `wanted`, in their order."""
    for (kind, name), grants in wanted.items():
        has = found.get((kind, name), frozenset())
        if (kind, name) not in found:
            yield f"auth/{kind}/add", {"name": name}
        if overwrite or has <= grants:
            for one in sorted(has - grants):
                message = {"name": name, "role": one[0]}
                if kind == "role":
                    message = {"role": name, "key": one[1], "range_end": one[2]}
                yield f"auth/{kind}/revoke", message
            for one in sorted(grants - has):
                granted: dict[str, Any] = {"user": name, "role": one[0]}
                if kind == "role":
                    permission = dict(zip(("permType", "key", "range_end"), one, strict=True))
                    granted = {"name": name, "perm": permission}
                yield f"auth/{kind}/grant", granted


def _stored_users(source: V3Server) -> Mapping[str, User]:
    with tempfile.TemporaryFile() as file:
        source.download(file)
        try:
            stored = DatabaseReader(file, f"the snapshot of {source.url}").bucket(b"authUsers")
            return {name.decode(): decode(User, value) for name, value in stored}
        except (DecodeError, ValueError) as error:
            raise TransferError(f"the snapshot of {source.url} is damaged: {error}") from error
