"""From a v2 command to the v3 transaction that does the same, if nothing came between.

The checks are those of the v2 store. Where it would change its tree a plan is made: the compares
hold what the checks rested on, and no more, so that writers who do not disturb each other in v2 do
not do so here.
"""

from vard_http.v2.on_v3 import layout
from vard_http.v2.on_v3.layout import ActionRecord, Transaction
from vard_http.v2.store import Directory, Event, Node, Store, event


class PlannedWrite(Event, kw_only=True, gc=False):
    """What a command would do. `mortal` is the put that needs a lease, which ends at `expires`."""

    transaction: Transaction
    leased_put: layout.Message | None = None
    expires: int = 0


class PlanningStore(Store):
    """A v2 store whose operations change nothing, but return what they would do as `PlannedWrite`.

    `marked` are the directories that have a key, each with the revision of its last change.
    """

    def __init__(self, prefix: bytes) -> None:
        super().__init__()
        self._prefix = prefix
        self.directory_keys: dict[bytes, int] = {}
        self.newest_name = 0
        self._given_name = 0

    def name_in_order(self, planned: PlannedWrite) -> None:
        """Have a key created in order only if its name is above all that were given before."""
        name = planned.path.rpartition(b"/")[2]
        planned.transaction.if_name_is_new(name, self.newest_name)
        planned.transaction.put(layout.IN_ORDER_NAME_KEY, name)

    def next_in_order_name(self) -> int:
        """Above all that this gateway knows, also above those it has tried to give."""
        self._given_name = max(self.index, self.newest_name, self._given_name) + 1
        return self._given_name

    def _put_node(
        self,
        action: str,
        path: bytes,
        names: list[bytes],
        value: bytes,
        directory: bool,
        expires: int | None,
        prev: Node | None,
        now: int,
        refresh: bool = False,
    ) -> PlannedWrite:
        if prev is not None and not directory:
            return self._update_file(action, path, prev, value, expires, refresh, now)
        key, transaction = path.removeprefix(layout.KEYS_ROOT), Transaction(self._prefix)
        for end in range(2, len(names)):
            transaction.if_absent(b"/" + b"/".join(names[1:end]))
        transaction.if_no_directory(key)
        if prev is not None:
            transaction.if_exists(key)
            transaction.delete(key)
        elif directory or action == event.CREATE:
            transaction.if_absent(key)
        if directory:
            transaction.put(key + b"/", layout.encode_directory(0, expires or 0))
        put = None if directory else transaction.put(key, value)
        return self._planned(
            ActionRecord(action, path, refresh), transaction, prev, now, expires, put
        )

    def _update_file(
        self,
        action: str,
        path: bytes,
        prev: Node,
        value: bytes,
        expires: int | None,
        refresh: bool,
        now: int,
    ) -> PlannedWrite:
        key, transaction = path.removeprefix(layout.KEYS_ROOT), Transaction(self._prefix)
        transaction.if_exists(key, prev.modified if action == event.COMPARE_AND_SWAP else 0)
        put = transaction.put(key, b"" if refresh else value)
        if refresh:
            put["ignore_value"] = True
        return self._planned(
            ActionRecord(action, path, refresh), transaction, prev, now, expires, put
        )

    def _update_directory_ttl(
        self, path: bytes, prev: Node, expires: int, now: int, refresh: bool
    ) -> PlannedWrite:
        key, transaction = path.removeprefix(layout.KEYS_ROOT), Transaction(self._prefix)
        self._if_as_marked(transaction, path)
        transaction.put(key + b"/", layout.encode_directory(prev.created, expires))
        return self._planned(
            ActionRecord(event.UPDATE, path, refresh), transaction, prev, now, expires
        )

    def _remove(self, action: str, path: bytes, now: int) -> PlannedWrite:
        key, transaction = path.removeprefix(layout.KEYS_ROOT), Transaction(self._prefix)
        found = self.peek(path)
        assert found is not None
        if not isinstance(found, Directory):
            transaction.if_exists(key, 0 if action == event.DELETE else found.modified)
            transaction.delete(key)
            return self._planned(ActionRecord(action, path, False), transaction, found, now)
        if action == event.EXPIRE:
            self._if_as_marked(transaction, path)
        elif found.children:
            _if_filled(transaction, key, found)
        else:
            transaction.if_exists(key + b"/")
            transaction.if_absent(key + b"/\0", key + b"0")
        transaction.delete(key + b"/")
        return self._planned(ActionRecord(action, path, False), transaction, found.node, now)

    def _if_as_marked(self, transaction: Transaction, path: bytes) -> None:
        key = path.removeprefix(layout.KEYS_ROOT)
        if path in self.directory_keys:
            transaction.if_exists(key + b"/", self.directory_keys[path])
        else:
            transaction.if_absent(key + b"/")
            _if_filled(transaction, key, self.peek(path))

    def _planned(
        self,
        record: ActionRecord,
        transaction: Transaction,
        prev: Node | None,
        now: int,
        expires: int | None = None,
        put: layout.Message | None = None,
    ) -> PlannedWrite:
        """Add what all transactions have: the directory above stays, and the action is told."""
        action, path, refresh = record
        was_file = prev is not None and prev.value is not None
        if expires or (put is None and (was_file or action in layout.REMOVAL_ACTIONS)):
            self._keep(transaction, path.rpartition(b"/")[0])
        is_put = action == event.SET and put is not None
        is_removal = action == event.DELETE and was_file and not (prev and prev.expires)
        if refresh or not (is_put or is_removal):
            transaction.put(layout.LAST_ACTION_KEY, layout.encode_record(record))
        planned = PlannedWrite(action, path, self.index, None, prev, now, transaction=transaction)
        if expires:
            planned.leased_put, planned.expires = put, expires
        return planned

    def _keep(self, transaction: Transaction, path: bytes) -> None:
        """Have the directory at `path` stay when what is in it has gone."""
        if path == layout.KEYS_ROOT:
            return
        key = path.removeprefix(layout.KEYS_ROOT) + b"/"
        if path in self.directory_keys:
            transaction.if_exists(key)
            return
        transaction.if_absent(key)
        there = self.peek(path)
        created = there.node.created if isinstance(there, Directory) else 0
        transaction.put(key, layout.encode_directory(created, 0))


def _if_filled(transaction: Transaction, key: bytes, found: Node | Directory | None) -> None:
    """Only if the newest of what is in a directory is there: a range would be looked at whole."""
    while isinstance(found, Directory) and found.children:
        name, found = next(reversed(found.children.items()))
        key += b"/" + name
    transaction.if_exists(key + b"/" * isinstance(found, Directory))
