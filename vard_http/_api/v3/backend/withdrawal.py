"""Decides whether a write still takes effect although its client has given it up.

With a leader it does, because its client may just not care for the response. It does not wait for
a leader, as in etcd: by then its client may have written a newer value through another member.
"""

from math import inf
from typing import Final

from vard_http._api.v3.rpc.calls import Call
from vard_http._replica.leadership import Leadership
from vard_http._statemachine.mvcc.errors import CANCELED, Status

WITHDRAWN: Final = Status(CANCELED, "context canceled")
"""Only a client that has closed just its sending side can still read this."""


def is_withdrawn(call: Call | None, leadership: Leadership) -> bool:
    """Returns whether the client has given up `call`, and the member has lacked a leader since.

    A cancellation or a missed deadline is dated to the start of the call. A write of the cluster
    itself has no call.
    """
    if call is None or not (call.closed or call.trace.departure.at < inf):
        return False
    trace = call.trace
    given_up_at = min(trace.departure.at, trace.received_at if call.closed else inf)
    return not leadership.has_had_leader_since(given_up_at)
