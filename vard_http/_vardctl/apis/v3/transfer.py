"""`Transfer` with the v3 API: it reads dumps and plans loads."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, islice

from vard_http._migration.plan import Mode, PathConflict, Plan, Step
from vard_http._util.formatting import pluralize, printable_path
from vard_http._vardctl.api import needs_api
from vard_http._vardctl.apis.dump_format import DumpFile, FileFormat, current_time
from vard_http._vardctl.apis.hints import v2_key_hint
from vard_http._vardctl.apis.subtree import Source
from vard_http._vardctl.apis.transfer import Dump, Load, Transfer, Writer
from vard_http._vardctl.apis.v3.dump_format import (
    DumpedKey,
    V3Document,
    V3Header,
    encode_v3_file,
    v3_document_of,
)
from vard_http._vardctl.apis.v3.leases import LeaseTtls
from vard_http._vardctl.apis.v3.loader import Loader
from vard_http._vardctl.apis.v3.ranges import KeyRange, Snapshot, directory_of
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http._vardctl.session import V2
from vard_http.client import KeyNotFound, v3
from vard_http.client._tree import TreeEntry
from vard_http.client.requests import raw


class V3Transfer(Transfer):
    """Copies keys byte for byte, with their leases."""

    def dump(
        self,
        key: str,
        file_format: FileFormat,
        source: Source,
        hidden: Sequence[str],
        write: Writer,
    ) -> Dump:
        if hidden or source != "auto":
            raise needs_api(V2, "--hidden" if hidden else "--source")
        root = raw(key)
        snapshot = Snapshot(self._session.v3)
        reader = _DumpReader(self._session.v3)
        pages = map(reader.with_current_leases, snapshot.subtree_pages(root))
        first = list(islice(pages, 1))  # This fixes the revision, which the file begins with.
        if not first and root not in (b"", b"/"):
            error = KeyNotFound(100, "Key not found", printable_path(root), snapshot.revision)
            raise command_error(ExitCode.SERVER_ERROR, f"{error}{v2_key_hint(self._session, key)}")
        header = V3Header(root, snapshot.revision, current_time())
        for part in encode_v3_file(header, chain(first, pages), reader.ttl_of, file_format):
            write(part)
        summary = pluralize(reader.count, "key", "keys")
        if root:
            summary += f" of {printable_path(root)}"
        warnings = []
        if root == b"/":  # In v2 the root has all keys, so a user may take this for all of them.
            warnings.append(
                "This dump has only the keys that begin with /; omit KEY to dump all v3 keys"
            )
        if ended_leases := len(reader.ended_leases):
            warnings.append(
                f"{pluralize(ended_leases, 'lease', 'leases')} ended during the dump: keys that"
                " still exist have their current lease, and the others expire soon after a load"
            )
        return Dump(summary, warnings)

    def plan_load(self, file: DumpFile, to: str | None, mode: Mode) -> Load:
        document = v3_document_of(file)
        root = document.root if to is None else raw(to)
        wanted = _relocate(document, root)
        plan = make_plan(wanted, Snapshot(self._session.v3).subtree(root), mode)
        return Load(plan, [], lambda: Loader(self._session.v3, wanted).execute(list(plan.steps)))


class _DumpReader:
    """Counts the keys of a dump, and finds out what has become of their leases."""

    def __init__(self, client: v3.Client) -> None:
        self._client = client
        self._ttls = LeaseTtls(client)
        self.count = 0
        self.ended_leases: set[int] = set()

    def with_current_leases(self, page: list[v3.KeyValue]) -> list[v3.KeyValue]:
        """Returns the page, in which a key whose lease has ended has the one that it has now.

        Leases have no history, so the time that an ended one had left is unknown. A deleted key
        keeps the old lease.
        """
        self.count += len(page)
        ended = {kv.lease for kv in page if kv.lease and self._ttls.of(kv.lease) is None}
        if not ended:
            return page
        self.ended_leases |= ended
        # Appending a zero byte gives the next key in byte order.
        key_range = KeyRange(page[0].key, page[-1].key + b"\0")
        now = {kv.key: kv.lease for kv in Snapshot(self._client).keys(key_range, values=False)}
        return [
            kv._replace(lease=now.get(kv.key, kv.lease)) if kv.lease in ended else kv for kv in page
        ]

    def ttl_of(self, lease: int) -> int:
        """Returns the seconds that a lease has left, or 1 if it has ended."""
        return self._ttls.of(lease) or 1


def _relocate(document: V3Document, root: bytes) -> dict[bytes, DumpedKey]:
    """Returns the document's keys, moved below `root`. Raises CommandError."""
    old_directory = directory_of(document.root)
    new_directory = directory_of(root)
    moved = {}
    for key, entry in document.keys.items():
        if key.startswith(old_directory):
            new_key = new_directory + key[len(old_directory) :]
        else:  # this is the dumped key itself, which cannot become a prefix
            new_key = b"" if root == new_directory else root
        if not new_key:
            reason = f"the file holds the key {printable_path(key)} itself: --to must name a key"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        moved[new_key] = entry
    return moved


def make_plan(wanted: Mapping[bytes, DumpedKey], found: Iterable[v3.KeyValue], mode: Mode) -> Plan:
    """Returns the steps that make `found`, the subtree in the cluster, contain `wanted`.

    A step's `existing.modified` is the mod revision on which the step is conditional.
    """
    missing = dict(wanted)
    changes = []
    removals = []
    conflicts = []
    unchanged = []
    extra = 0
    for kv in found:
        entry = missing.pop(kv.key, None)
        existing = TreeEntry(b"", modified=kv.revision)  # the old value is not needed any more
        if entry is None:
            if mode == "replace":
                removals.append(Step("remove", kv.key, existing, existing))
            else:
                extra += 1
        elif not (difference := _describe_difference(entry, kv)):
            unchanged.append(kv.key)
        elif mode == "create":
            conflicts.append(PathConflict(kv.key, difference))
        else:
            changes.append(Step("change", kv.key, TreeEntry(entry.value), existing))
    creations = [Step("create", key, TreeEntry(entry.value)) for key, entry in missing.items()]
    return Plan([creations + changes, removals], conflicts, unchanged, extra)


def _describe_difference(wanted: DumpedKey, existing: v3.KeyValue) -> str:
    """Returns how a key in the cluster differs from the file, or an empty string."""
    if wanted.value != existing.value:
        return "has another value"
    if wanted.lease is None:
        return "has a lease" if existing.lease else ""
    if not existing.lease:
        return "has no lease"
    return "" if wanted.lease.id in (0, existing.lease) else "has another lease"
