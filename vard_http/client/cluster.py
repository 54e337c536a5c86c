"""Builds the v2 calls for members, health, versions and statistics."""

from collections.abc import Callable, Sequence
from typing import Any

from vard_http.client.model import Health, Member, Response, Version, raise_for_status
from vard_http.client.requests import Call, Request, get_request, json_request, key_path


def members() -> Call[tuple[Member, ...]]:
    """Returns the members, as the responding member knows them. Raises ClusterUnavailable."""
    read = json_reader(lambda body: tuple(map(_member, body["members"])))
    return Call(get_request("/v2/members"), read)


def leader() -> Call[Member]:
    """Returns the leader. Raises ApiError (503) during an election."""
    return Call(get_request("/v2/members/leader"), json_reader(_member), final=True)


def add_member(peer_urls: Sequence[str]) -> Call[Member]:
    """Adds a member with these peer URLs, which can then be started.

    Raises OutcomeUnknown, and ApiError: 400 for an invalid URL, 409 for a URL that is in use, and
    500 if the change would put the quorum at risk.
    """
    request = json_request("POST", "/v2/members", {"peerURLs": checked_list(peer_urls, least=1)})
    return Call(request, json_reader(_member), final=True)


def update_member(id: str, peer_urls: Sequence[str]) -> Call[None]:
    """Changes a member's peer URLs. Raises ApiError (404, 409, 500) and OutcomeUnknown."""
    request = json_request("PUT", _path(id), {"peerURLs": checked_list(peer_urls, least=1)})
    return Call(request, raise_for_status, final=True)


def remove_member(id: str) -> Call[None]:
    """Removes a member permanently.

    Raises OutcomeUnknown, and ApiError: 404 for an unknown member, 410 for one that was already
    removed, and 500 if the cluster would lose its quorum.
    """
    return Call(Request("DELETE", _path(id)), raise_for_status, final=True)


def health(endpoint: str | None = None) -> Call[Health]:
    """Returns whether the member at `endpoint`, or any member, can commit proposals.

    Raises ClusterUnavailable if the member does not respond.
    """
    return Call(get_request("/health"), _health, endpoint, final=True)


def version(endpoint: str | None = None) -> Call[Version]:
    """Returns the server and cluster versions of the member at `endpoint`, or of any member."""
    read = json_reader(lambda body: Version(body["etcdserver"], body["etcdcluster"]))
    return Call(get_request("/version"), read, endpoint)


def store_stats(endpoint: str | None = None) -> Call[dict[str, int]]:
    """Returns a member's store counters under etcd's names, such as getsSuccess and watchers."""
    read = json_reader(lambda body: {str(name): int(count) for name, count in body.items()})
    return Call(get_request("/v2/stats/store"), read, endpoint)


def self_stats(endpoint: str | None = None) -> Call[dict[str, Any]]:
    """Returns a member's name, ID, state and leader, in the form of etcd's JSON."""
    return Call(get_request("/v2/stats/self"), json_reader(dict), endpoint)


def leader_stats(endpoint: str | None = None) -> Call[dict[str, Any]]:
    """Returns the leader's statistics about its followers, in the form of etcd's JSON.

    Raises ApiError (403) if the member is not the leader.
    """
    return Call(get_request("/v2/stats/leader"), json_reader(dict), endpoint)


def client_urls(members: Sequence[Member]) -> list[str]:
    """Returns the client URLs of these members, without duplicates."""
    return list(dict.fromkeys(url for member in members for url in member.client_urls))


def json_reader[T](read: Callable[[Any], T]) -> Callable[[Response], T]:
    """Returns a function that applies `read` to a response's JSON, as `Response.read` does."""
    return lambda response: response.read(read)


def _member(raw: Any) -> Member:
    peer_urls = tuple(raw["peerURLs"] or ())
    client_urls = tuple(raw["clientURLs"] or ())
    return Member(raw["id"], raw["name"], peer_urls, client_urls)


def _health(response: Response) -> Health:
    return response.read(
        lambda body: Health(str(body["health"]).lower() == "true", str(body.get("reason", ""))),
        refusals=response.status != 503,  # an unhealthy member reports its state with 503
    )


def _path(id: str) -> str:
    if not id or "/" in id:
        raise ValueError(f"not the id of a member: {id!r}")
    return key_path(id).replace("/v2/keys/", "/v2/members/", 1)


def checked_list(texts: Sequence[str], least: int = 0) -> list[str]:
    """Returns `texts` as a list. Raises ValueError for a string or fewer than `least` items."""
    if isinstance(texts, str) or len(texts) < least:
        raise ValueError(f"a list is needed, not {texts!r}")
    return list(texts)
