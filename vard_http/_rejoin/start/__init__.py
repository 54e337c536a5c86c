"""Decides whether and how a member may start. docs/internals/start.md has the table.

It is pure: the callers read the `facts`, carry out the `outcomes`, and ask again while they wait.
A peer that is silent, or whose version lacks a field, proves nothing.

Start with outcomes.py.
"""

from vard_http._rejoin.report import Reports
from vard_http._rejoin.start import force, from_etcd, with_data, without_data
from vard_http._rejoin.start.facts import Data, DataToForce, EtcdData, Flags, Local, NoData
from vard_http._rejoin.start.outcomes import Outcome


def decide_start(local: Local, flags: Flags, reports: Reports) -> Outcome:
    """Returns whether and how the member may start.

    `reports` lacks the peers that were not asked.
    """
    match local:
        case NoData():
            return without_data.decide(local, flags, reports)
        case EtcdData():
            return from_etcd.decide(local, flags, reports)
        case DataToForce():
            return force.decide(local, flags, reports)
        case Data():
            return with_data.decide(local, flags, reports)
