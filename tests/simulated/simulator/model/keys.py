"""The KV service (v3 contract 3)."""

import operator

from tests.simulated.simulator.model.state import (
    NO_END,
    KeyValue,
    Revision,
    kind_of,
    reject_if,
    response,
    selects,
)

COMPACTED = "required revision has been compacted"
FUTURE = "required revision is a future revision"
NO_LEASE = "requested lease not found"

MAX_TXN_OPERATIONS = 128

# These are in the order of etcd's enums.
_SORT_FIELDS = ("key", "version", "create_revision", "mod_revision", "value")
_COMPARED_FIELDS = ("version", "create_revision", "mod_revision", "value", "lease")
_COMPARISONS = (operator.eq, operator.gt, operator.lt, operator.ne)
_DESCEND = 2

_RESPONSE_FIELDS = {
    "Range": "response_range",
    "Put": "response_put",
    "DeleteRange": "response_delete_range",
    "Txn": "response_txn",
}


def requests_in(branch):
    return [
        each.request_range or each.request_put or each.request_delete_range or each.request_txn
        for each in branch
    ]


def parts_of(request):
    """Returns a Txn's comparisons and operations, of both branches and at any depth."""
    if kind_of(request) != "Txn":
        return [request]
    inner = requests_in([*request.success, *request.failure])
    return [*request.compare, *(part for each in inner for part in parts_of(each))]


def validate(request):
    """Makes the checks that need no state."""
    if kind_of(request) == "Txn":
        longest = max(map(len, (request.compare, request.success, request.failure)))
        reject_if(longest > MAX_TXN_OPERATIONS, "too many operations in txn request")
    for part in parts_of(request):
        reject_if(not part.key, "key is not provided")
        if kind_of(part) == "Range":
            reject_if(part.sort_target >= len(_SORT_FIELDS), "invalid sort option")
        if kind_of(part) == "Put":
            reject_if(part.ignore_value and part.value, "value is provided")
            reject_if(part.ignore_lease and part.lease, "lease is provided")
    _reject_overlaps(request)


def _reject_overlaps(request):
    if kind_of(request) != "Txn":
        return
    for branch in map(requests_in, (request.success, request.failure)):
        parts = [(number, part) for number, each in enumerate(branch) for part in parts_of(each)]
        puts = [(number, part.key) for number, part in parts if kind_of(part) == "Put"]
        overlaps = len({key for _, key in puts}) < len(set(puts))
        for number, part in parts:
            if kind_of(part) == "DeleteRange" and part.range_end != NO_END:
                # etcd overlooks a put that a later nested Txn deletes.
                is_nested = part is not branch[number]
                overlaps |= any(
                    selects(part, key)
                    for other, key in puts
                    if not (is_nested and other <= number and kind_of(branch[other]) == "Txn")
                )
        reject_if(overlaps, "duplicate key given in txn request")
        for each in branch:
            _reject_overlaps(each)


def select(keys, request):
    if not request.range_end:
        return [keys[request.key]] if request.key in keys else []
    return sorted(kv for key, kv in keys.items() if selects(request, key))


class Transaction:
    """Collects the changes of one request, which share a revision."""

    def __init__(self, state):
        self._state = state
        self._keys = dict(state.latest.keys)
        self._events = []
        self._next = state.latest.number + 1

    @property
    def _revision(self):
        return self._next if self._events else self._next - 1

    def commit(self):
        if not self._events:
            return self._state
        latest = Revision(self._next, self._keys, self._events, self._state.latest)
        return self._state._replace(latest=latest)

    def check(self, request):
        path = self._chosen_path(request)
        for put in (each for each in path if kind_of(each) == "Put"):
            lacks_lease = put.lease and put.lease not in self._state.leases
            reject_if(lacks_lease and put is request, NO_LEASE)  # A Txn checks the key first.
            needs_key = put.ignore_value or put.ignore_lease
            reject_if(needs_key and put.key not in self._keys, "key not found")
            reject_if(lacks_lease, NO_LEASE)
        for read in (each for each in path if kind_of(each) == "Range"):
            reject_if(read.revision >= self._next, FUTURE)
            reject_if(0 < read.revision < self._state.compacted, COMPACTED)

    def _chosen_path(self, request):
        if kind_of(request) != "Txn":
            return [request]
        _, branch = self._choose_branch(request)
        return [part for each in branch for part in self._chosen_path(each)]

    def _choose_branch(self, txn):
        succeeded = all(map(self._holds, txn.compare))
        return succeeded, requests_in(txn.success if succeeded else txn.failure)

    def _holds(self, compare):
        field = _COMPARED_FIELDS[compare.target]
        kvs = select(self._state.latest.keys, compare)
        if not kvs and field == "value":
            return False
        missing = KeyValue(b"")
        operand = getattr(compare, field) or getattr(missing, field)
        holds = _COMPARISONS[compare.result]
        return all(holds(getattr(kv, field), operand) for kv in kvs or [missing])

    def run(self, request):
        match kind_of(request):
            case "Range":
                return self._range(request)
            case "Put":
                return self._put(request)
            case "DeleteRange":
                kvs = select(self._keys, request)
                self.delete(kv.key for kv in kvs)
                previous = request.prev_kv and kvs
                return response(revision=self._revision, deleted=len(kvs), prev_kvs=previous)
        succeeded, branch = self._choose_branch(request)
        responses = [{_RESPONSE_FIELDS[kind_of(each)]: self.run(each)} for each in branch]
        return response(succeeded=succeeded, responses=responses)

    def _range(self, read):
        keys = self._state.latest.at(read.revision).keys if read.revision else self._keys
        found = select(keys, read)
        filters = (read.min_mod_revision, read.max_mod_revision)
        filters += (read.min_create_revision, read.max_create_revision)
        # Without an order or a filter, etcd cuts the range short before it sorts.
        is_cut = read.limit and not (read.sort_order or any(filters))
        kvs = [
            kv
            for kv in (found[: read.limit + 1] if is_cut else found)
            if not read.count_only
            and _within(kv.mod_revision, read.min_mod_revision, read.max_mod_revision)
            and _within(kv.create_revision, read.min_create_revision, read.max_create_revision)
        ]
        field = operator.attrgetter(_SORT_FIELDS[read.sort_target])
        kvs.sort(key=field, reverse=read.sort_order == _DESCEND)
        more = 0 < read.limit < len(kvs)
        if more:
            kvs = kvs[: read.limit]
        if read.keys_only:
            kvs = [kv._replace(value=b"") for kv in kvs]
        return response(revision=self._revision, kvs=kvs, more=more, count=len(found))

    def _put(self, put):
        previous = self._keys.get(put.key)
        old = previous or KeyValue(put.key, self._next)
        self._keys[put.key] = old._replace(
            mod_revision=self._next,
            version=old.version + 1,
            value=old.value if put.ignore_value else put.value,
            lease=old.lease if put.ignore_lease else put.lease,
        )
        self._events.append(self._keys[put.key])
        return response(revision=self._next, prev_kv=put.prev_kv and previous)

    def delete(self, keys):
        for key in keys:
            del self._keys[key]
            self._events.append(KeyValue(key, mod_revision=self._next))


def _within(number, lowest, highest):
    return lowest <= number and (not highest or number <= highest)
