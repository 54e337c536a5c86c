"""Reads the versions of Kubernetes objects from the key history, one page at a time."""

import time
from base64 import b64decode
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from vard_http._kubernetes.managers import managers_between
from vard_http._kubernetes.objects import EPHEMERAL, NAMESPACES, Object, parse_time
from vard_http._util.formatting import format_age
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.v3.history import lacks_history
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http._vardctl.output.formatting import format_time
from vard_http.client import ApiError, v3
from vard_http.client._member_version import require_field
from vard_http.client._tree import text_of
from vard_http.client.requests import Call, json_request, raw
from vard_http.client.v3.messages import to_base64

PAGE_TIMEOUT_SECONDS: Final = 30.0
"""A page or a transaction can have a megabyte, for which the usual timeout is too short."""

_CREATION_SECONDS: Final = 60
"""The API server stores a new object within this time. An older one was undeleted or imported."""


class Selection(NamedTuple):
    """Selects a namespace with its content, or the objects with a name, or else everything."""

    namespace: str = ""
    name: str = ""

    def includes(self, each: Object) -> bool:
        if each.resource in EPHEMERAL:
            return False
        if self.name:
            return (each.namespace, each.name) == self
        is_itself = each.key == f"{NAMESPACES}/{self.namespace}"
        return is_itself or self.namespace in ("", each.namespace)

    def may_overlap(self, prefix: str) -> bool:
        partial = Object(prefix, b"")
        return partial.resource not in EPHEMERAL and (
            not self.namespace or partial.namespace in ("", self.namespace)
        )


class Version(NamedTuple):
    """Holds an object after a write. `at` is in seconds since 1970, or 0 if it is unknown."""

    object: Object
    at: float
    by: str

    @property
    def is_deletion(self) -> bool:
        return not self.object.created


class Change(NamedTuple):
    old: Object | None
    new: Version

    @property
    def subject(self) -> Object:
        """Returns the object that the change is about.

        Of a deletion, only the old value has the kind.
        """
        return self.old if self.old and self.new.is_deletion else self.new.object

    @property
    def values(self) -> tuple[bytes | None, bytes | None]:
        new = None if self.new.is_deletion else self.new.object.value
        return self.old.value if self.old else None, new

    @property
    def action(self) -> str:
        new = self.new.object
        if self.new.is_deletion:
            return "deleted"
        if new.created == new.revision:
            return "created"
        was_terminating = self.old and self.old.is_terminating
        return "deleting" if new.is_terminating and not was_terminating else "updated"

    @property
    def is_undelete(self) -> bool:
        return False

    @property
    def manager(self) -> str:
        if self.is_undelete:
            return "vardctl"
        if self.action == "created":
            born = parse_time(self.subject.get("metadata", "creationTimestamp"))
            is_copy = 0 < born < self.new.at - _CREATION_SECONDS
            return "" if is_copy else managers_between({}, self.new.object.document)
        if self.action == "updated" and self.old:
            return managers_between(self.old.document, self.new.object.document)
        return ""


class _Undelete(Change):
    """Marks a change in which a deleted object has come back.

    A UID has returned, which the API server never allows. Its managedFields are the old ones.
    """

    @property
    def is_undelete(self) -> bool:
        return True


class Scan:
    """Reads the selected objects at a moment, or their changes since, from the key history.

    The changes end at the moment's `until`, if it has one.
    Its attributes are valid once it has been read, which raises CommandError and ClientError.
    """

    def __init__(
        self, client: v3.Client, prefix: bytes, selection: Selection, moment: Moment
    ) -> None:
        self._client = client
        self._prefix = prefix
        self._selection = selection
        self._moment = moment
        self._begins_at = 0.0
        self.revision = 0
        self.is_complete = True
        """False if the history begins after the moment. `revision` is then its beginning."""
        self.unknown: list[str] = []
        """Objects with these prefixes may be missing."""

    @property
    def reach(self) -> str:
        if not self._begins_at:
            return "the history is empty"
        age = format_age(max(0, time.time() - self._begins_at))
        return f"the history reaches back {age}, to {format_time(self._begins_at)}"

    def objects(self) -> Iterator[Object]:
        """Yields the objects as they were at the moment."""
        return (version.object for version in self._versions(changes=False))

    def changes(self) -> Iterator[Change]:
        """Yields the changes since the moment, by key and then by revision."""
        old: Object | None = None
        key = ""
        deleted: set[str] = set()
        for version in self._versions(changes=True):
            new = version.object
            if new.key != key:
                key = new.key
                old = None
                deleted.clear()
            if version.is_deletion and old and old.uid:
                deleted.add(old.uid)
            if new.revision > self.revision:
                has_returned = old is None and deleted and new.uid in deleted
                yield _Undelete(old, version) if has_returned else Change(old, version)
            old = None if version.is_deletion else new

    def _versions(self, *, changes: bool) -> Iterator[Version]:
        selection = self._selection
        scan: dict[str, Any] = {
            "contains": to_base64(raw(f"/{selection.namespace}")),
            "suffix": to_base64(raw(selection.name and f"/{selection.name}")),
            "changes": changes,
        }
        revision, at, until, _ = self._moment
        start = {"at": int(at * 1000)} if revision is None else {"then": revision}
        scan["until"] = until
        while True:
            page = self._page({**start, "scan": scan})
            self.revision = page["then"]
            self._begins_at = page["begins_at"] / 1000
            # A compaction can shorten the history between two pages.
            self.is_complete &= page["complete"]
            unknown = filter(selection.may_overlap, map(self._relative, page["unknown"]))
            self.unknown = sorted({*self.unknown, *unknown})
            versions = map(self._version, page["versions"])
            yield from (each for each in versions if selection.includes(each.object))
            if page["after"] is None:
                return
            start = {"then": page["then"]}
            scan |= {"after": page["after"], "until": page["until"]}

    def _page(self, query: dict[str, Any]) -> dict[str, Any]:
        body = {"key": to_base64(self._prefix), "below": True, **query}
        call: Call[dict[str, Any]] = Call(
            json_request("POST", "/vard/history", body),
            lambda response: response.read(dict),
            timeout=PAGE_TIMEOUT_SECONDS,
        )
        try:
            page = self._client.call(call.repeatable())
        except ApiError as error:
            if not lacks_history(error):
                raise
            reason = "this server keeps no key history: give --history-from with a standby's URL"
            raise command_error(ExitCode.SERVER_ERROR, reason) from None
        require_field(page, "versions")
        return page

    def _version(self, entry: dict[str, Any]) -> Version:
        value = b64decode(entry["value"] or "")
        stored = Object(self._relative(entry["key"]), value, entry["revision"], entry["created"])
        return Version(stored, entry["at"] / 1000, entry["by"])

    def _relative(self, base64: str) -> str:
        return text_of(b64decode(base64)[len(self._prefix) :])
