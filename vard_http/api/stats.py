"""/v2/stats (contract 12)."""

import time
from datetime import datetime
from decimal import Decimal

import orjson

from vard_http.api.request import CONTENT_JSON, Answer, Request, message
from vard_http.api.service import Service
from vard_http.config.identity import format_id
from vard_http.node import Latency, Rate
from vard_http.raft import NOBODY

_NANOSECONDS = 1_000_000_000


async def stats_self(service: Service, _: Request) -> Answer:
    node = service.replica
    leader, traffic = node.leader, node.traffic
    body = {
        "name": node.settings.name,
        "id": format_id(node.me),
        "state": "StateLeader" if node.is_leader else "StateFollower",
        "startTime": local_time(node.started),
        "leaderInfo": {
            "leader": format_id(leader) if leader != NOBODY else "",
            "uptime": duration(max(0, time.time_ns() - node.leadership.noticed)),
            "startTime": local_time(node.leadership.noticed),
        },
        "recvAppendRequestCnt": traffic.received,
        **_rates("recv", traffic.received_rate),
        "sendAppendRequestCnt": traffic.sent,
        **_rates("send", traffic.sent_rate),
    }
    return Answer(200, (CONTENT_JSON,), orjson.dumps(body))


def _rates(way: str, rate: Rate) -> dict[str, orjson.Fragment]:
    """Messages and bytes a second; what is zero is left out."""
    messages, size = rate.per_second(time.monotonic())
    named = {f"{way}PkgRate": messages, f"{way}BandwidthRate": size}
    return {name: go_float(value) for name, value in named.items() if value}


async def stats_leader(service: Service, _: Request) -> Answer:
    """GET /v2/stats/leader: how fast each other member answers, told by the leader alone."""
    node = service.replica
    if not node.is_leader:
        return message(403, "not current leader")
    others = sorted((format_id(id), id) for id in node.cluster.members if id != node.me)
    followers = {name: _follower(node.traffic.latency(id)) for name, id in others}
    body = {"leader": format_id(node.me), "followers": followers}
    return Answer(200, (CONTENT_JSON,), orjson.dumps(body))


def _follower(latency: Latency) -> dict[str, object]:
    return {
        "latency": {
            "current": go_float(latency.current),
            "average": go_float(latency.average),
            "standardDeviation": go_float(latency.standard_deviation),
            "minimum": go_float(latency.minimum),
            "maximum": go_float(latency.maximum),
        },
        "counts": {"fail": latency.fail, "success": latency.success},
    }


async def stats_store(service: Service, _: Request) -> Answer:
    return Answer(200, (CONTENT_JSON,), service.store.stats_json())


def go_float(value: float) -> orjson.Fragment:
    """The shortest digits that read back as `value`; an exponent below 1e-6 and from 1e21 on."""
    form = "f" if not value or 1e-6 <= abs(value) < 1e21 else "e"
    return orjson.Fragment(format(Decimal(repr(value)).normalize(), form))


def local_time(nanoseconds: int) -> str:
    """RFC 3339 in the local zone, the fraction without trailing zeros."""
    seconds, fraction = divmod(nanoseconds, _NANOSECONDS)
    moment = datetime.fromtimestamp(seconds).astimezone().isoformat().replace("+00:00", "Z")
    return moment[:19] + _decimal(fraction, _NANOSECONDS).removeprefix("0") + moment[19:]


def duration(nanoseconds: int) -> str:
    """`512.5µs`, `5.128673ms`, `6.5s`, `1m2.5s`, `1h0m3s`."""
    if nanoseconds < 1000:
        return f"{nanoseconds}ns" if nanoseconds else "0s"
    for unit, size in (("µs", 1000), ("ms", 1_000_000)):
        if nanoseconds < size * 1000:
            return _decimal(nanoseconds, size) + unit
    minutes, rest = divmod(nanoseconds, 60 * _NANOSECONDS)
    text = _decimal(rest, _NANOSECONDS) + "s"
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m{text}"
    return f"{minutes}m{text}" if minutes else text


def _decimal(number: int, unit: int) -> str:
    whole, fraction = divmod(number, unit)
    digits = str(fraction).zfill(len(str(unit)) - 1).rstrip("0")
    return f"{whole}.{digits}" if digits else str(whole)
