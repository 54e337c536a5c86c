"""Fakes the HTTP endpoints of members, for tests of the polling code."""

import json
from collections.abc import Mapping
from typing import Any

from tests.harness.samples.cluster_snapshots import CLUSTER
from vard_http.client import ClusterUnavailable, Member, Response


def response(body: str | bytes, status: int = 200, **headers: str) -> Response:
    """Returns a response. Underscores in header names become dashes."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return Response(status, named, body.encode() if isinstance(body, str) else body)


def metrics(id: str) -> Response:
    """Returns a minimal /metrics response."""
    return response(f'etcd_server_id{{server_id="{id}"}} 1\nprocess_start_time_seconds 1\n')


def variables(id: str, **status: Any) -> Response:
    """Returns the /debug/vars response of a follower."""
    default = {"id": id, "term": 5, "commit": 9, "applied": 9, "lead": "1a"}
    raft_status = {**default, "raftState": "StateFollower", **status}
    return response(json.dumps({"raft.status": raft_status}))


def members(*listed: Member) -> Response:
    """Returns a /v2/members response."""
    body = [
        {
            "id": entry.id,
            "name": entry.name,
            "peerURLs": list(entry.peer_urls),
            "clientURLs": list(entry.client_urls),
        }
        for entry in listed
    ]
    return response(json.dumps({"members": body}), x_etcd_cluster_id=CLUSTER)


class FakeMembers:
    """Serves canned responses by URL and path. Anything else fails with "connection refused".

    `requested_urls` records the endpoint of every request.
    """

    def __init__(self, responses: Mapping[str, Mapping[str, Response]]) -> None:
        self.responses = {url: dict(paths) for url, paths in responses.items()}
        self.requested_urls: list[str] = []

    async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response:
        assert method == "GET"
        assert endpoint is not None
        self.requested_urls.append(endpoint)
        reply = self.responses.get(endpoint, {}).get(path)
        if reply is None:
            raise ClusterUnavailable({endpoint: "connection refused"})
        return reply
