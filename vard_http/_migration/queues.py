"""Keeps the order of queues, whose keys POST names after the server's index.

A copied key keeps its name, so the target must give higher names from then on. A gateway does that
once it has stored such a name. Any other server needs writes until its index has passed the name.
"""

import posixpath
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from itertools import zip_longest
from typing import Final

import msgspec

from vard_http._api.v2_gateway.layout import in_order_number
from vard_http._migration.execution import CONCURRENT_REQUESTS
from vard_http._migration.plan import Plan, Step
from vard_http._migration.versions import Versions
from vard_http._util import threads
from vard_http._util.randomness import secure_rng
from vard_http.client import Client, errors

MAX_FILLER_WRITES: Final = 100_000
"""A server takes about a minute for this many writes."""

_SCRATCH_TTL_SECONDS: Final = 3600
"""The scratch directory expires by itself if the command is killed."""


def raise_next_name(target: Client, above: int) -> int:
    """Tries to make the target's in-order names exceed `above`. Returns a number that they exceed.

    It writes only to a hidden directory of its own, which it deletes. Raises ClientError.
    """
    scratch = f"/_vard-import-{secure_rng.randbytes(4).hex()}"
    try:
        target.make_directory(scratch, ttl=_SCRATCH_TTL_SECONDS)
    except errors.Unauthorized:
        return 0
    try:
        target.set(f"{scratch}/copied/{above:020d}", "")
        reached = in_order_number(target.create_in_order(scratch, "").node.key.encode())
        if not 0 < above - reached <= MAX_FILLER_WRITES:
            return reached
        with threads.ThreadPoolExecutor(CONCURRENT_REQUESTS) as pool:
            writes = pool.map(lambda _: target.set(f"{scratch}/filler", ""), range(above - reached))
            return max(result.node.modified_index for result in writes)
    finally:
        with suppress(errors.ClientError):
            target.delete(scratch, recursive=True)


def serialize_queues(plan: Plan) -> Plan:
    """Returns a plan that creates the keys of each queue one by one, in the order of their names.

    Otherwise a consumer could take a key before an earlier one is there.
    """
    phases: list[list[Step]] = []
    for phase in plan.phases:
        others = []
        queues: defaultdict[bytes, list[Step]] = defaultdict(list)
        for step in sorted(phase, key=lambda step: step.path):
            if step.action == "create" and in_order_number(step.path):
                queues[posixpath.dirname(step.path)].append(step)
            else:
                others.append(step)
        phases.append(others)
        phases += [list(filter(None, steps)) for steps in zip_longest(*queues.values())]
    return msgspec.structs.replace(plan, phases=phases)


def unordered_queues(
    target: Versions, names_exceed: int, is_copy: Callable[[bytes], bool]
) -> set[bytes]:
    """Returns the directories whose in-order keys may not sort in the order of their creation.

    That is so if the target's next name would sort before a copied one, or if a key was copied
    after a client of the target had added one, since nothing shows which of the two came first.
    """
    unordered = set()
    with_own_keys = set()
    keys = [path for path in target if in_order_number(path)]
    for path in sorted(keys, key=lambda path: target[path].created):
        directory = posixpath.dirname(path)
        if not is_copy(path):
            with_own_keys.add(directory)
        elif directory in with_own_keys or in_order_number(path) > names_exceed:
            unordered.add(directory)
    return unordered
