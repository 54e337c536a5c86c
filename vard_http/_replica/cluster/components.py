"""Connects the three components that a membership change passes through."""

from collections.abc import Callable

from vard_http._replica.cluster.admission import Admission
from vard_http._replica.cluster.presence import Presence
from vard_http._replica.cluster.reconfiguration import Reconfiguration
from vard_http._replica.context import ReplicaContext
from vard_http._replica.requests.waiting import WaitingRequests


class Membership:
    """Groups the components that manage a replica's membership.

    `reconfiguration` proposes a change, `admission` checks it, and `presence` acts on it.
    """

    def __init__(
        self, context: ReplicaContext, requests: WaitingRequests, get_applied: Callable[[], int]
    ) -> None:
        self.admission = Admission(context, get_applied)
        self.reconfiguration = Reconfiguration(context, self.admission, requests.read_barrier)
        self.presence = Presence(context, requests.proposals, self.reconfiguration, get_applied)
