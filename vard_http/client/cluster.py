"""Members, health, versions and statistics as calls."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from vard_http.client.model import Health, Member, Response, Version, raise_for_status
from vard_http.client.requests import Call, Request, get_request, json_request, key_path

T = TypeVar("T")


def members() -> Call[tuple[Member, ...]]:
    """The members, as one of them knows them. Raises ClusterUnavailable."""
    read = json_reader(lambda body: tuple(map(_member, body["members"])))
    return Call(get_request("/v2/members"), read)


def leader() -> Call[Member]:
    """The member that leads. Raises ApiError (503) during an election."""
    return Call(get_request("/v2/members/leader"), json_reader(_member), final=True)


def add_member(peer_urls: Sequence[str]) -> Call[Member]:
    """Make room for a member with these peer URLs, to be started then.

    Raises ApiError: 400 for a URL, 409 for one that is taken, 500 where the cluster would be at
    risk; OutcomeUnknown.
    """
    request = json_request("POST", "/v2/members", {"peerURLs": checked_list(peer_urls, least=1)})
    return Call(request, json_reader(_member), final=True)


def update_member(id: str, peer_urls: Sequence[str]) -> Call[None]:
    """Give a member other peer URLs. Raises ApiError (404, 409, 500), OutcomeUnknown."""
    request = json_request("PUT", _path(id), {"peerURLs": checked_list(peer_urls, least=1)})
    return Call(request, raise_for_status, final=True)


def remove_member(id: str) -> Call[None]:
    """Take a member out for good. Raises ApiError: 404, 410 if it was removed before, 500 where
    the cluster would lose its quorum; OutcomeUnknown."""
    return Call(Request("DELETE", _path(id)), raise_for_status, final=True)


def health(endpoint: str | None = None) -> Call[Health]:
    """Whether the member at `endpoint` (or one) can have something agreed upon.

    Raises ClusterUnavailable if it does not answer.
    """
    return Call(get_request("/health"), _health, endpoint, final=True)


def version(endpoint: str | None = None) -> Call[Version]:
    """The versions of the member at `endpoint` (or of one) and of its cluster."""
    read = json_reader(lambda body: Version(body["etcdserver"], body["etcdcluster"]))
    return Call(get_request("/version"), read, endpoint)


def store_stats(endpoint: str | None = None) -> Call[dict[str, int]]:
    """What the member has counted, by etcd's names: getsSuccess, setsFail, watchers ..."""
    read = json_reader(lambda body: {str(name): int(count) for name, count in body.items()})
    return Call(get_request("/v2/stats/store"), read, endpoint)


def self_stats(endpoint: str | None = None) -> Call[dict[str, Any]]:
    """The member's name, id, state and leader, as in etcd's JSON."""
    return Call(get_request("/v2/stats/self"), json_reader(dict), endpoint)


def leader_stats(endpoint: str | None = None) -> Call[dict[str, Any]]:
    """The leader's view of its followers, as in etcd's JSON.

    Raises ApiError (403) if the member does not lead.
    """
    return Call(get_request("/v2/stats/leader"), json_reader(dict), endpoint)


def json_reader(read: Callable[[Any], T]) -> Callable[[Response], T]:
    """A reader of JSON answers that raises refusals, and InvalidAnswer for another shape."""
    return lambda response: response.read(read)


def _member(raw: Any) -> Member:
    peer_urls, client_urls = (tuple(raw[name] or ()) for name in ("peerURLs", "clientURLs"))
    return Member(raw["id"], raw["name"], peer_urls, client_urls)


def _health(response: Response) -> Health:
    return response.read(
        lambda body: Health(str(body["health"]).lower() == "true", str(body.get("reason", ""))),
        refusals=response.status != 503,
    )


def _path(id: str) -> str:
    if not id or "/" in id:
        raise ValueError(f"not the id of a member: {id!r}")
    return key_path(id).replace("/v2/keys/", "/v2/members/", 1)


def checked_list(texts: Sequence[str], least: int = 0) -> list[str]:
    """Raises ValueError for a text, which is a sequence too, and for fewer than `least`."""
    if isinstance(texts, str) or len(texts) < least:
        raise ValueError(f"a list is needed, not {texts!r}")
    return list(texts)
