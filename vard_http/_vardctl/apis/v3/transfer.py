"""`Transfer` with the v3 API: it reads dumps and plans loads."""

from collections.abc import Iterable, Mapping, Sequence

from vard_http._migration.plan import Mode, PathConflict, Plan, Step
from vard_http._util.formatting import pluralize, printable_path
from vard_http._vardctl.api import needs_api
from vard_http._vardctl.apis.dump_format import DumpFile, FileFormat, current_time
from vard_http._vardctl.apis.hints import v2_key_hint
from vard_http._vardctl.apis.subtree import Source
from vard_http._vardctl.apis.transfer import Dump, Load, Transfer
from vard_http._vardctl.apis.v3.dump_format import (
    DumpedKey,
    DumpedLease,
    V3Document,
    v3_document_of,
    write_v3_document,
)
from vard_http._vardctl.apis.v3.leases import LeaseTtls
from vard_http._vardctl.apis.v3.loader import Loader
from vard_http._vardctl.apis.v3.ranges import Snapshot, directory_of
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http._vardctl.session import V2
from vard_http.client import KeyNotFound, v3
from vard_http.client._tree import TreeEntry
from vard_http.client.requests import raw


class V3Transfer(Transfer):
    """Copies keys byte for byte, with their leases."""

    def dump(
        self, key: str, file_format: FileFormat, source: Source, hidden: Sequence[str]
    ) -> Dump:
        if hidden or source != "auto":
            raise needs_api(V2, "--hidden" if hidden else "--source")
        root = raw(key)
        snapshot = Snapshot(self._session.v3)
        keys, ended_leases = _read_keys(self._session.v3, snapshot, root)
        if not keys and root not in (b"", b"/"):
            error = KeyNotFound(100, "Key not found", printable_path(root), snapshot.revision)
            raise command_error(ExitCode.SERVER_ERROR, f"{error}{v2_key_hint(self._session, key)}")
        document = V3Document(root, keys, snapshot.revision)
        content = write_v3_document(document, current_time(), file_format)
        summary = pluralize(len(keys), "key", "keys")
        if root:
            summary += f" of {printable_path(root)}"
        warnings = []
        if root == b"/":  # In v2 the root has all keys, so a user may take this for all of them.
            warnings.append(
                "This dump has only the keys that begin with /; omit KEY to dump all v3 keys"
            )
        if ended_leases:
            warnings.append(
                f"{pluralize(ended_leases, 'lease', 'leases')} ended during the dump: keys that"
                " still exist have their current lease, and the others expire soon after a load"
            )
        return Dump(content, summary, warnings)

    def plan_load(self, file: DumpFile, to: str | None, mode: Mode) -> Load:
        document = v3_document_of(file)
        root = document.root if to is None else raw(to)
        wanted = _relocate(document, root)
        plan = make_plan(wanted, Snapshot(self._session.v3).subtree(root), mode)
        return Load(plan, [], lambda: Loader(self._session.v3, wanted).execute(list(plan.steps)))


def _read_keys(
    client: v3.Client, snapshot: Snapshot, root: bytes
) -> tuple[dict[bytes, DumpedKey], int]:
    """Returns every key of the snapshot's subtree, and how many of their leases have ended since.

    Leases have no history, so the time that an ended one had left is unknown. Each of its keys gets
    the lease that it has now, or none if it has none. A deleted key keeps the old one, with 1 s.
    """
    ttls = LeaseTtls(client)
    found = {}
    ended = set()
    for kv in snapshot.subtree(root):
        found[kv.key] = kv
        if kv.lease and ttls.of(kv.lease) is None:
            ended.add(kv.lease)
    if ended:
        for current in Snapshot(client).subtree(root, values=False):
            old = found.get(current.key)
            if old is not None and old.lease in ended:
                found[old.key] = old._replace(lease=current.lease)
    keys = {}
    for key, kv in found.items():
        lease = DumpedLease(kv.lease, ttls.of(kv.lease) or 1) if kv.lease else None
        keys[key] = DumpedKey(kv.value, lease)
    return keys, len(ended)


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
