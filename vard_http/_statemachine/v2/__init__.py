"""Implements etcd's v2 store as a deterministic state machine without I/O.

`store.Store` is the entry point. `command` defines the entries of the Raft log that change it,
`keyspace` implements the operations, and `snapshot` serializes the content.

Start with store.py.
"""

from vard_http._gocompat.encoding import json_string as json_string
from vard_http._statemachine.v2.command import Command as Command
from vard_http._statemachine.v2.command import CommandError as CommandError
from vard_http._statemachine.v2.command import CompareAndDelete as CompareAndDelete
from vard_http._statemachine.v2.command import CompareAndSwap as CompareAndSwap
from vard_http._statemachine.v2.command import Create as Create
from vard_http._statemachine.v2.command import Delete as Delete
from vard_http._statemachine.v2.command import QuorumGet as QuorumGet
from vard_http._statemachine.v2.command import Set as Set
from vard_http._statemachine.v2.command import Sync as Sync
from vard_http._statemachine.v2.command import Update as Update
from vard_http._statemachine.v2.command import added_bytes as added_bytes
from vard_http._statemachine.v2.command import apply as apply
from vard_http._statemachine.v2.command import decode as decode
from vard_http._statemachine.v2.command import encode as encode
from vard_http._statemachine.v2.errors import StoreError as StoreError
from vard_http._statemachine.v2.event import Event as Event
from vard_http._statemachine.v2.listing import Listing as Listing
from vard_http._statemachine.v2.snapshot import StoreSnapshot as StoreSnapshot
from vard_http._statemachine.v2.snapshot import StoreSnapshotError as StoreSnapshotError
from vard_http._statemachine.v2.snapshot import (
    decode_store_snapshot as decode_store_snapshot,
)
from vard_http._statemachine.v2.snapshot import (
    encode_store_snapshot as encode_store_snapshot,
)
from vard_http._statemachine.v2.stats import Stats as Stats
from vard_http._statemachine.v2.store import Store as Store
from vard_http._statemachine.v2.store import digest_in_slices as digest_in_slices
from vard_http._statemachine.v2.tree import NODE_BYTES as NODE_BYTES
from vard_http._statemachine.v2.tree import Directory as Directory
from vard_http._statemachine.v2.tree import Node as Node
from vard_http._statemachine.v2.ttl import expiration as expiration
from vard_http._statemachine.v2.watch import Watcher as Watcher
