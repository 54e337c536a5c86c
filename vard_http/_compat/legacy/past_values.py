"""How 0.9 read past values, before `Past` also said what is unknown or has expired."""

from vard_http._apis.httpapi.history_queries import read_past
from vard_http._apis.httpapi.history_request import HistoryQuery
from vard_http._member.replica import ServerReplica
from vard_http._programs.ctl.apis.keyspace import Keyspace, KeyState, Moment
from vard_http._programs.ctl.apis.v3.history import _past
from vard_http.client import v3


async def values_on_member(
    replica: ServerReplica, query: HistoryQuery
) -> tuple[dict[bytes, bytes | None], tuple[bytes, ...]]:
    """Returns the past values, and the prefixes whose past is unknown."""
    past = await read_past(replica, query)
    return past.values(), past.unknown_prefixes


def values_through_client(
    client: v3.Client, key: bytes, moment: Moment
) -> dict[bytes, bytes | None]:
    return _past(client, key, moment).values()


def read_state(keyspace: Keyspace, key: bytes) -> KeyState:
    return keyspace.read_all([key])[key]
