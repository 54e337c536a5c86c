"""Finds changes of keys that etcd's database has lost, although its pages form a valid tree.

If a disk loses the write of a page, or a file is copied while etcd runs, an older page takes its
place. That leaves a gap in the revisions, or lets them end too early.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

from vard_http._backup.etcd.apply_rules import DATA_WRITES, ApplyRules, requests_in
from vard_http._backup.etcd.database import DatabaseSummary, open_database
from vard_http._backup.etcd.log import Log, Topic
from vard_http._backup.etcd.messages import Header, InternalRequest
from vard_http._backup.etcd.requests import decode_entry
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message, decode
from vard_http._statemachine.mvcc.keys.etcd_rows import read_revision_key
from vard_http._statemachine.v2 import Node, Store
from vard_http._statemachine.v2.tree import walk


def lacks_last_put(
    log: Log, index: int, stored: DatabaseSummary, rules: Sequence[ApplyRules]
) -> bool:
    """Returns whether a put up to the entry `index` is later than the database's last change.

    Only a put without a condition shows this, because the outcome of any other request depends on
    the earlier keys. The `rules` have the database's alarms and accounts, so the search ends at a
    change of those. It also ends at a change of the members, because a forced start replaces the
    last entries with one, although the database may have their changes.
    """
    if stored.compacted > stored.revision:
        return False  # A compaction removes the last changes, if they were deletions.
    last_alarm = max(log.indexes([Topic.ALARM]), default=0)
    reconfigurations = (each for each in log.indexes([Topic.MEMBERSHIP]) if each <= index)
    after = max((last_alarm, *reconfigurations))
    topics = (Topic.KEYS, Topic.LEASE, Topic.OTHER)
    earlier = [each for each in log.indexes(topics, after) if each <= index]
    for request in map(decode_entry, log.read(reversed(earlier))):
        if not isinstance(request, InternalRequest) or (write := request.write()) is None:
            continue
        if not isinstance(write, DATA_WRITES) or _may_have_made(write, stored.last_change):
            return False
        header = request.header or Header()
        if _is_plain_put(write) and all(each.accepts(header, write) for each in rules):
            return True
    return False


def _may_have_made(write: Message, change: pb.KeyValue | None) -> bool:
    if change is None:
        return False
    inner: Iterable[Message] = (write,)
    if isinstance(write, pb.TxnRequest):
        inner = requests_in(write, nested=True)
    if not change.create_revision:
        deletions = (pb.DeleteRangeRequest, pb.LeaseRevokeRequest)
        return any(isinstance(each, deletions) for each in inner)
    puts = (each for each in inner if isinstance(each, pb.PutRequest) and each.key == change.key)
    return any(put.ignore_value or put.value == change.value for put in puts)


def _is_plain_put(write: Message) -> bool:
    """Returns whether only an alarm or a missing permission could have failed this write."""
    return isinstance(write, pb.PutRequest) and not (
        write.lease or write.ignore_value or write.ignore_lease
    )


def is_migrated(database: Path, v2: Store, compacted: int, revision: int) -> bool:
    """Returns whether the changes after `compacted` and up to `revision` are v2's keys.

    `etcdctl migrate` copies each key that is not hidden, and leaves gaps because it uses the key's
    index as the revision. It may omit keys with a TTL. Raises TransferError and OSError.
    """
    originals = {
        node.modified: (key, node)
        for key, node in walk(v2.peek(KEYS_PREFIX), b"")
        if compacted < node.modified <= revision and node.value is not None and b"/_" not in key
    }
    if revision not in originals:
        return False
    with open_database(database) as reader:
        for bucket_key, value in reader.bucket(b"key"):
            changed_at, _, _ = read_revision_key(bucket_key)
            original = originals.get(changed_at)
            if original is not None and _is_copy(decode(pb.KeyValue, value), *original):
                del originals[changed_at]
    return revision not in originals and all(node.expires for _, node in originals.values())


def _is_copy(kv: pb.KeyValue, key: bytes, node: Node) -> bool:
    return (kv.key, kv.value, kv.create_revision) == (key, node.value, node.created)
