"""How this process is: /version, /health, /v2/stats, /debug/vars, /config/local/log."""

import gc
import resource
import sys
import time
from pathlib import Path
from typing import Final

import orjson
import structlog

from vard_http.config.identity import format_id
from vard_http.gocompat.formatting import (
    format_duration,
    format_float,
    format_local_time,
)
from vard_http.gocompat.gojson import decode_first_value, object_fields, string_or
from vard_http.logs import Level, set_level
from vard_http.net.urls import parse_parameters
from vard_http.raft import NOBODY, Raft
from vard_http.replica import Latency, Rate
from vard_http.v2.api.request import (
    CONTENT_JSON,
    JSON,
    TEXT,
    Request,
    Response,
    message_response,
    plain_error,
)
from vard_http.v2.api.service import Service

log = structlog.get_logger("api")

_NAMES: Final = {level.name: level for level in Level}
_LEVELS: Final = (
    _NAMES
    | {name[0]: level for name, level in _NAMES.items()}
    | {str(number): level for number, level in enumerate(list(_NAMES.values())[1:])}
)

_CONTENT_TYPE = (b"Content-Type", JSON + b"; charset=utf-8")


async def version(service: Service, _: Request) -> Response:
    """GET /version: the etcd whose API this is."""
    cluster = service.backend.cluster.version or "not_decided"
    body = {"etcdserver": service.backend.claimed_version, "etcdcluster": cluster}
    return Response(200, (CONTENT_JSON,), orjson.dumps(body))


async def health(service: Service, request: Request) -> Response:
    """GET /health: no alarm, a leader, and a linearizable read that ends within a second.

    `exclude=NOSPACE` in the query passes over that alarm, the only one there is.
    """
    with_room = (b"exclude", b"NOSPACE") not in parse_parameters(request.query)
    is_well = await service.backend.is_healthy(check_space=with_room)
    service.health_counts[is_well] += 1
    if not is_well:
        return plain_error(503, b'{"health":"false"}')
    return Response(200, (), b'{"health":"true"}', sniffed_type=TEXT)


async def config_log(_: Service, request: Request) -> Response:
    """PUT /config/local/log: from now on only lines of this level or above are written."""
    try:
        wanted = read_level(request.body)
    except ValueError:
        return message_response(400, "Invalid json body")
    level = _LEVELS.get(wanted.upper())
    if level is None:
        return message_response(400, f"Invalid log level {wanted}")
    log.info(f'globalLogLevel set to "{level.name}"', notice=True)
    set_level(level)
    return Response(204, ())


def read_level(body: bytes) -> str:
    """`Level` of the JSON value that the body begins with; the last one wins. Raises ValueError."""
    level = b""
    for name, given in object_fields(decode_first_value(body)):
        if name == "level":
            level = string_or(given, level)
    return level.decode()


async def debug_vars(service: Service, _: Request) -> Response:
    """GET /debug/vars: one member a line."""
    variables = {
        "cmdline": sys.argv,
        "file_descriptor_limit": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
        "memstats": _memory_stats(),
        "raft.status": raft_status(service.replica.raft),
    }
    lines = ",\n".join(
        f'"{name}": {orjson.dumps(value).decode()}' for name, value in variables.items()
    )
    return Response(200, (_CONTENT_TYPE,), f"{{\n{lines}\n}}\n".encode())


def _memory_stats() -> dict[str, object]:
    """What Python knows of its memory, under Go's names; the rest of Go's are left out."""
    pages = Path("/proc/self/statm").read_text(encoding="ascii").split()
    return {
        "Sys": int(pages[1]) * resource.getpagesize(),
        "HeapObjects": sys.getallocatedblocks(),
        "NumGC": sum(generation["collections"] for generation in gc.get_stats()),
        "EnableGC": gc.isenabled(),
        "DebugGC": bool(gc.get_debug()),
    }


def raft_status(raft: Raft) -> dict[str, object]:
    """`raft.status` of /debug/vars (contract 15); a leader tells the progress of all."""
    state = raft.state
    progress: dict[str, object] = {}
    if state.is_leader:
        last = state.log.last_index
        shown = {state.me: (last, last + 1, "StateReplicate")}
        for node, one in state.progress.items():
            shown[node] = (one.match_index, one.next_index, f"State{one.mode.capitalize()}")
        for name, (match, following, mode) in sorted((format_id(n), p) for n, p in shown.items()):
            progress[name] = {"match": match, "next": following, "state": mode}
    return {
        "id": format_id(state.me),
        "term": state.current_term,
        "vote": format_id(state.voted_for),
        "commit": state.commit_index,
        "lead": format_id(state.leader_id),
        "raftState": f"State{state.role.value}",
        "applied": state.last_applied,
        "progress": progress,
        "leadtransferee": format_id(state.transferee),
    }


async def stats_self(service: Service, _: Request) -> Response:
    """GET /v2/stats/self (contract 12)."""
    node = service.replica
    leader, traffic = node.leader, node.traffic
    body = {
        "name": node.settings.name,
        "id": format_id(node.me),
        "state": "StateLeader" if node.is_leader else "StateFollower",
        "startTime": format_local_time(node.started),
        "leaderInfo": {
            "leader": format_id(leader) if leader != NOBODY else "",
            "uptime": format_duration(max(0, time.time_ns() - node.leadership.elected_at_ns)),
            "startTime": format_local_time(node.leadership.elected_at_ns),
        },
        "recvAppendRequestCnt": traffic.received,
        **_rates("recv", traffic.received_rate),
        "sendAppendRequestCnt": traffic.sent,
        **_rates("send", traffic.sent_rate),
    }
    return Response(200, (CONTENT_JSON,), orjson.dumps(body))


def _rates(way: str, rate: Rate) -> dict[str, orjson.Fragment]:
    """Messages and bytes a second; what is zero is left out."""
    messages, size = rate.per_second(time.monotonic())
    named = {f"{way}PkgRate": messages, f"{way}BandwidthRate": size}
    return {name: format_float(value) for name, value in named.items() if value}


async def stats_leader(service: Service, _: Request) -> Response:
    """GET /v2/stats/leader: how fast each other member answers, told by the leader alone."""
    node = service.replica
    if not node.is_leader:
        return message_response(403, "not current leader")
    others = sorted((format_id(id), id) for id in node.cluster.members if id != node.me)
    followers = {name: _follower_stats(node.traffic.latency(id)) for name, id in others}
    body = {"leader": format_id(node.me), "followers": followers}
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
    return Response(200, (CONTENT_JSON,), service.store.stats_json())
