"""Translates a v2 command into an equivalent v3 transaction.

The v2 store's own checks run against the mirror. Where the store would change its tree, a
transaction is built instead. Its compares cover exactly what the checks relied on, so writes that
do not conflict in v2 do not conflict here either.

The mirror (mirror.py) is a copy in memory of the v2 keys that the v3 store holds.
"""

from vard_http._api.v2_gateway import layout
from vard_http._api.v2_gateway.layout import ActionRecord, Transaction
from vard_http._protobuf.messages import PutRequest
from vard_http._statemachine.v2 import Directory, Event, Node, Store, event


class PlannedWrite(Event, kw_only=True, gc=False):
    """Holds the transaction for a command.

    `leased_put` is the put that still needs a lease, which must end at `expires`.
    """

    transaction: Transaction
    leased_put: PutRequest | None = None
    expires: int = 0


class PlanningStore(Store):
    """A v2 store whose writes change nothing and return a PlannedWrite.

    `directory_keys` maps each directory that has its own v3 key to that key's mod revision.
    `newest_name` is the highest in-order name that the upstream has recorded.
    """

    def __init__(self, prefix: bytes) -> None:
        super().__init__()
        self._prefix = prefix
        self.directory_keys: dict[bytes, int] = {}
        self.newest_name = 0
        self._last_planned_name = 0

    @property
    def last_name(self) -> int:
        """Returns a number that every gateway's next in-order name exceeds."""
        return max(self.index, self.newest_name)

    def name_in_order(self, planned: PlannedWrite) -> None:
        """Makes an in-order create succeed only if its name is above all earlier ones."""
        name = planned.path.rpartition(b"/")[2]
        planned.transaction.if_name_is_new(name, self.newest_name)
        planned.transaction.put(layout.IN_ORDER_NAME_KEY, name)

    def next_in_order_name(self) -> int:
        """Returns a name above all that this gateway has seen or has tried to use."""
        self._last_planned_name = max(self.last_name, self._last_planned_name) + 1
        return self._last_planned_name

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
        key = path.removeprefix(layout.KEYS_ROOT)
        transaction = Transaction(self._prefix)
        # No ancestor may be a file. names[0] is KEYS_ROOT, which is not part of a v3 key.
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
        return self._finish_plan(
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
        key = path.removeprefix(layout.KEYS_ROOT)
        transaction = Transaction(self._prefix)
        transaction.if_exists(key, prev.modified if action == event.COMPARE_AND_SWAP else 0)
        put = transaction.put(key, b"" if refresh else value)
        if refresh:
            put.ignore_value = True
        return self._finish_plan(
            ActionRecord(action, path, refresh), transaction, prev, now, expires, put
        )

    def _update_directory_ttl(
        self, path: bytes, prev: Node, expires: int, now: int, refresh: bool
    ) -> PlannedWrite:
        key = path.removeprefix(layout.KEYS_ROOT)
        transaction = Transaction(self._prefix)
        self._if_directory_unchanged(transaction, path)
        transaction.put(key + b"/", layout.encode_directory(prev.created, expires))
        return self._finish_plan(
            ActionRecord(event.UPDATE, path, refresh), transaction, prev, now, expires
        )

    def _remove(self, action: str, path: bytes, now: int) -> PlannedWrite:
        key = path.removeprefix(layout.KEYS_ROOT)
        transaction = Transaction(self._prefix)
        found = self.peek(path)
        assert found is not None
        if not isinstance(found, Directory):
            transaction.if_exists(key, 0 if action == event.DELETE else found.modified)
            transaction.delete(key)
            return self._finish_plan(ActionRecord(action, path, False), transaction, found, now)
        if action == event.EXPIRE:
            self._if_directory_unchanged(transaction, path)
        elif found.children:
            _if_not_empty(transaction, key, found)
        else:
            transaction.if_exists(key + b"/")
            # The directory must still be empty: this range starts just after its own key.
            transaction.if_absent(key + b"/\0", layout.subtree_end(key))
        transaction.delete(key + b"/")
        return self._finish_plan(ActionRecord(action, path, False), transaction, found.node, now)

    def _if_directory_unchanged(self, transaction: Transaction, path: bytes) -> None:
        """Requires that the directory still exists and that its own key is as the mirror has it."""
        key = path.removeprefix(layout.KEYS_ROOT)
        if path in self.directory_keys:
            transaction.if_exists(key + b"/", self.directory_keys[path])
        else:
            transaction.if_absent(key + b"/")
            _if_not_empty(transaction, key, self.peek(path))

    def _finish_plan(
        self,
        record: ActionRecord,
        transaction: Transaction,
        prev: Node | None,
        now: int,
        expires: int | None = None,
        put: PutRequest | None = None,
    ) -> PlannedWrite:
        """Adds the steps that all writes share: preserving the parent and recording the action."""
        action, path, refresh = record
        was_file = prev is not None and prev.value is not None
        # In v2 a directory outlives its last child, so it needs a key before a child can vanish.
        if expires or (put is None and (was_file or action in layout.REMOVAL_ACTIONS)):
            self._make_directory_explicit(transaction, path.rpartition(b"/")[0])
        is_put = action == event.SET and put is not None
        is_removal = action == event.DELETE and was_file and not (prev and prev.expires)
        # The mirror infers a plain set or delete from the change itself.
        if refresh or not (is_put or is_removal):
            transaction.put(layout.LAST_ACTION_KEY, layout.encode_record(record))
        planned = PlannedWrite(action, path, self.index, None, prev, now, transaction=transaction)
        if expires:
            planned.leased_put = put
            planned.expires = expires
        return planned

    def _make_directory_explicit(self, transaction: Transaction, path: bytes) -> None:
        """Gives the directory at `path` its own key, so that it remains when it becomes empty."""
        if path == layout.KEYS_ROOT:
            return
        key = path.removeprefix(layout.KEYS_ROOT) + b"/"
        if path in self.directory_keys:
            transaction.if_exists(key)
            return
        transaction.if_absent(key)
        directory = self.peek(path)
        created = directory.node.created if isinstance(directory, Directory) else 0
        transaction.put(key, layout.encode_directory(created, 0))


def _if_not_empty(transaction: Transaction, key: bytes, found: Node | Directory | None) -> None:
    """Requires that the newest descendant exists. A range compare would scan the whole subtree."""
    while isinstance(found, Directory) and found.children:
        name, found = next(reversed(found.children.items()))
        key += b"/" + name
    transaction.if_exists(key + b"/" if isinstance(found, Directory) else key)
