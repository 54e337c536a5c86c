"""Finds out which members respond at the endpoints that the user has named.

Such a member is contacted there, and not at the URLs that it advertises. Those may lead to another
cluster, even one with the same ID: that only takes the default peer URL and token. Like
exchange.py, this module does no I/O.
"""

from collections.abc import Sequence
from dataclasses import replace

from vard_http.client import cluster
from vard_http.client.errors import ClientError, ClusterUnavailable
from vard_http.client.model import Member
from vard_http.client.requests import Call, get_request
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Operation, exchange

_OTHER_ENDPOINT_TIMEOUT_SECONDS = 1.0
"""Limits the wait for an endpoint other than the one that has just responded."""


class NamedEndpoints:
    """Remembers the endpoints that a client began with, and the member at each of them."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._member_ids: dict[str, str | None] = dict.fromkeys(endpoints.urls)

    def __contains__(self, url: str) -> bool:
        return url in self._member_ids

    def identify(self, members: Sequence[Member], *, ask_all: bool) -> Operation[None]:
        """Finds the member at the endpoint that has listed `members`, or at every endpoint.

        That takes no request if there is one member, or if only one advertises the endpoint.
        """
        current = self._endpoints.order()[0]
        for url in filter(self.__contains__, self._endpoints.order()):
            owners = [member for member in members if _advertises(member, url)]
            if len(owners) == 1:
                self._member_ids[url] = owners[0].id
            elif url == current and len(members) == 1:
                self._member_ids[url] = members[0].id
            elif url == current:
                yield from self._ask(url, None)
            elif ask_all and not all(map(self.urls_of, members)):
                yield from self._ask(url, _OTHER_ENDPOINT_TIMEOUT_SECONDS)

    def urls_of(self, member: Member) -> tuple[str, ...]:
        """Returns the named endpoints at which `member` was found."""
        return tuple(url for url, id in self._member_ids.items() if id == member.id)

    def urls_for_sync(self, member: Member) -> Sequence[str]:
        """Returns `urls_of`, or the advertised URLs if they include all of those."""
        named = self.urls_of(member)
        return member.client_urls if all(_advertises(member, url) for url in named) else named

    def _ask(self, url: str, timeout: float | None) -> Operation[None]:
        """Records the ID of the member at `url`, if it tells. Neither request needs a login."""
        read_raft_id = cluster.json_reader(lambda body: str(body["raft.status"]["id"]))
        calls = (
            Call(get_request("/v2/stats/self"), cluster.json_reader(lambda body: str(body["id"]))),
            Call(get_request("/debug/vars"), read_raft_id),  # This is served without v2 too.
        )
        for call in calls:
            try:
                direct = replace(call, endpoint=url)
                self._member_ids[url] = yield from exchange(direct, self._endpoints, timeout)
            except ClusterUnavailable:
                return
            except ClientError:
                continue
            return


def _advertises(member: Member, url: str) -> bool:
    return any(each.rstrip("/") == url for each in member.client_urls)
