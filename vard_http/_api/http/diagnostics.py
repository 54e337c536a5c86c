"""Serves /version, /v2/stats, /debug/vars and /config/local/log."""

import gc
import resource
import sys
from typing import Final

import orjson

from vard_http._api.common.request import (
    CONTENT_JSON,
    JSON,
    Request,
    Response,
    message_response,
)
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator_uncounted
from vard_http._config.claim import Claim, claim_of
from vard_http._config.identity import format_id
from vard_http._config.log.setup import Level, set_level
from vard_http._config.table import without_secrets
from vard_http._gocompat.formatting import (
    format_duration,
    format_float,
    format_local_time,
)
from vard_http._gocompat.gojson import decode_first_value, object_fields, string_or
from vard_http._replica import Latency, Rate
from vard_http._statemachine import Cluster
from vard_http._util import clocks, system
from vard_http._util.logger import Logger
from vard_http.raft import NOBODY, Raft

log = Logger("api")

_NAMES: Final = {level.name: level for level in Level}
_LEVELS: Final = (
    _NAMES
    | {name[0]: level for name, level in _NAMES.items()}
    | {str(number): level for number, level in enumerate(list(_NAMES.values())[1:])}
)
"""As in etcd, a level is given by its name, its initial, or a number (0 is ERROR)."""

_CONTENT_TYPE = (b"Content-Type", JSON + b"; charset=utf-8")


async def version(service: Service, _: Request) -> Response:
    """Serves GET /version, which reports the etcd version that this member claims to be."""
    return version_response(claim_of(service.backend.claimed_version), service.backend.cluster)


def version_response(claim: Claim, cluster: Cluster) -> Response:
    """Returns the response to GET /version, for the client port and the peer port."""
    cluster_version = claim.cluster_version if cluster.version else "not_decided"
    body = {"etcdserver": claim.version, "etcdcluster": cluster_version}
    if claim.storage_version:
        body["storage"] = claim.storage_version
    return Response(200, (CONTENT_JSON,), orjson.dumps(body))


async def config_log(_: Service, request: Request) -> Response:
    """Serves PUT /config/local/log, which sets the minimum level of log lines."""
    try:
        requested = read_level(request.body)
    except ValueError:
        return message_response(400, "Invalid json body")
    level = _LEVELS.get(requested.upper())
    if level is None:
        return message_response(400, f"Invalid log level {requested}")
    log.info(f'globalLogLevel set to "{level.name}"', notice=True)
    set_level(level)
    return Response(204, ())


def read_level(body: bytes) -> str:
    """Returns the last `Level` field of the first JSON value in `body`. Raises ValueError."""
    level = b""
    for name, field_value in object_fields(decode_first_value(body)):
        if name == "level":
            level = string_or(field_value, level)
    return level.decode()


async def is_unprivileged(service: Service, request: Request) -> bool:
    """Returns whether either API has auth, and the client of an open route is not root."""
    return await require_administrator_uncounted(service.v2_api, request) is not None


async def debug_vars(service: Service, request: Request) -> Response:
    """Serves GET /debug/vars, with one variable per line as in Go's expvar.

    With auth, only root sees the arguments, which may have prefixes and a discovery token.
    """
    words = sys.argv[:1] if await is_unprivileged(service, request) else sys.argv
    variables = {
        "cmdline": without_secrets(words),
        "file_descriptor_limit": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
        "memstats": _memory_stats(),
        "raft.status": raft_status(service.replica.raft) | {"applied": service.replica.applied},
    }
    lines = ",\n".join(
        f'"{name}": {orjson.dumps(value).decode()}' for name, value in variables.items()
    )
    return Response(200, (_CONTENT_TYPE,), f"{{\n{lines}\n}}\n".encode())


def _memory_stats() -> dict[str, object]:
    """Returns the fields of Go's MemStats that have an equivalent in Python."""
    return {
        "Sys": system.resident_bytes(),
        "HeapObjects": sys.getallocatedblocks(),
        "NumGC": sum(generation["collections"] for generation in gc.get_stats()),
        "EnableGC": gc.isenabled(),
        "DebugGC": bool(gc.get_debug()),
    }


def raft_status(raft: Raft) -> dict[str, object]:
    """Returns `raft.status` for /debug/vars (v2 contract 15). Only a leader reports progress."""
    state = raft.state
    progress: dict[str, object] = {}
    if state.is_leader:
        last = state.log.last_index
        by_member = {state.me: (last, last + 1, "StateReplicate")}
        for member, peer in state.progress.items():
            by_member[member] = (
                peer.match_index,
                peer.next_index,
                f"State{peer.mode.capitalize()}",
            )
        for member in sorted(by_member, key=format_id):
            match, next_index, mode = by_member[member]
            progress[format_id(member)] = {"match": match, "next": next_index, "state": mode}
    return {
        "id": format_id(state.me),
        "term": state.current_term,
        "vote": format_id(state.voted_for),
        "commit": state.commit_index,
        "lead": format_id(state.leader_id),
        "raftState": f"State{state.role.value}",
        "applied": state.last_delivered,
        "progress": progress,
        "leadtransferee": format_id(state.transferee),
    }


async def stats_self(service: Service, _: Request) -> Response:
    """Serves GET /v2/stats/self (v2 contract 12)."""
    replica = service.replica
    leader = replica.leader
    traffic = replica.traffic
    body = {
        "name": replica.settings.name,
        "id": format_id(replica.me),
        "state": "StateLeader" if replica.is_leader else "StateFollower",
        "startTime": format_local_time(replica.started),
        "leaderInfo": {
            "leader": format_id(leader) if leader != NOBODY else "",
            "uptime": format_duration(max(0, clocks.time_ns() - replica.leadership.elected_at_ns)),
            "startTime": format_local_time(replica.leadership.elected_at_ns),
        },
        "recvAppendRequestCnt": traffic.received,
        **_rates("recv", traffic.received_rate),
        "sendAppendRequestCnt": traffic.sent,
        **_rates("send", traffic.sent_rate),
    }
    return Response(200, (CONTENT_JSON,), orjson.dumps(body))


def _rates(direction: str, rate: Rate) -> dict[str, orjson.Fragment]:
    """Returns the messages and bytes per second, omitting a rate of zero as etcd does."""
    messages, size = rate.per_second(clocks.monotonic())
    rates = {f"{direction}PkgRate": messages, f"{direction}BandwidthRate": size}
    return {name: format_float(value) for name, value in rates.items() if value}


async def stats_leader(service: Service, _: Request) -> Response:
    """Serves GET /v2/stats/leader, the latency of each follower. Only the leader has it."""
    replica = service.replica
    if not replica.is_leader:
        return message_response(403, "not current leader")
    others = sorted((format_id(id), id) for id in replica.cluster.members if id != replica.me)
    followers = {name: _follower_stats(replica.traffic.latency(id)) for name, id in others}
    body = {"leader": format_id(replica.me), "followers": followers}
    return Response(200, (CONTENT_JSON,), orjson.dumps(body))


def _follower_stats(latency: Latency) -> dict[str, object]:
    return {
        "latency": {
            "current": format_float(latency.current),
            "average": format_float(latency.average),
            "standardDeviation": format_float(latency.standard_deviation),
            "minimum": format_float(latency.minimum),
            "maximum": format_float(latency.maximum),
        },
        "counts": {"fail": latency.fail, "success": latency.success},
    }


async def stats_store(service: Service, _: Request) -> Response:
    """Serves GET /v2/stats/store, the operation counters of the v2 store."""
    return Response(200, (CONTENT_JSON,), service.v2_api.store.stats_json())
