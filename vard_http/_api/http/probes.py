"""Serves the health probes /livez, /readyz and /health (3.5-3.7 contract 2).

They need no credentials, and are served on the client and on the metrics listeners.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import orjson

from vard_http._api.common.request import TEXT, Request, Response, plain_error
from vard_http._api.http.service import Service
from vard_http._config.claim import claim_of
from vard_http._gocompat.urls import parse_parameters
from vard_http._protobuf.messages import AlarmType, RangeRequest
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._replica.cycle.files_gone import FILES_GONE
from vard_http._statemachine.mvcc.errors import NO_LEADER
from vard_http.raft import NOBODY

Check = Callable[[ServerReplica], Awaitable[str | None]]
"""A Check returns why the member fails it, or None."""

_STARTING: Final = "the member is loading its data, waiting for a quorum or catching up"

_SMALLEST_KEY: Final = b"\0"
"""As in etcd, the read checks look up this key. It does not have to exist."""


async def _serializable_read(replica: ServerReplica) -> str | None:
    """Reads from the local store, which needs neither a leader nor a write to the disk."""
    replica.mvcc.try_read_key(RangeRequest(_SMALLEST_KEY), 0)
    return None


async def _linearizable_read(replica: ServerReplica) -> str | None:
    if replica.leader == NOBODY:
        # The read would wait for the request timeout, which is longer than most probers do.
        return NO_LEADER.text
    if reason := replica.disk_failure:
        return reason
    try:
        await replica.requests.read_barrier()
    except ReplicaError as error:
        return error.cause.decode()
    return await _serializable_read(replica)


async def _data_corruption(replica: ServerReplica) -> str | None:
    if replica.are_files_gone:
        return FILES_GONE
    is_corrupt = replica.mvcc.alarms.has(AlarmType.CORRUPT)
    return "alarm activated: CORRUPT" if is_corrupt else None


async def _non_learner(replica: ServerReplica) -> str | None:
    me = replica.cluster.members.get(replica.me)
    is_learner = (me is not None and me.learner) or replica.is_standby
    return "not supported for learner" if is_learner else None


_CHECKS: Final[Mapping[str, Mapping[str, Check]]] = {
    "livez": {"serializable_read": _serializable_read},
    "readyz": {
        "data_corruption": _data_corruption,
        "serializable_read": _serializable_read,
        "linearizable_read": _linearizable_read,
        "non_learner": _non_learner,
    },
}
"""Maps each probe to its checks, by name."""

PATHS: Final = (
    *(f"/{kind}".encode() for kind in _CHECKS),
    *(f"/{kind}/{name}".encode() for kind, checks in _CHECKS.items() for name in checks),
)
"""`probe` serves these paths: one for each probe, and one for each of its checks."""


async def probe(service: Service, request: Request) -> Response:
    """Serves GET for one of PATHS. The query may have `verbose`, and `exclude=CHECK` repeatedly."""
    kind, _, only = request.path.decode().removeprefix("/").partition("/")
    parameters = list(parse_parameters(request.query))
    replica = service.replica
    lines = []
    has_failed = False
    for name, check in _CHECKS[kind].items():
        if only not in ("", name) or (b"exclude", name.encode()) in parameters:
            continue
        reason = await check(replica)
        replica.metrics.record_probe_check(kind, name, passed=reason is None)
        lines.append(f"[+]{name} ok\n" if reason is None else f"[-]{name} failed: {reason}\n")
        has_failed = has_failed or reason is not None
    report = "".join(lines).encode()
    if has_failed:
        return plain_error(503, report)
    is_verbose = any(name == b"verbose" for name, _ in parameters)
    # etcd sends a success with the same headers as an error.
    return plain_error(200, report + b"ok" if is_verbose else b"ok")


async def health(service: Service, request: Request) -> Response:
    """Serves GET /health, which requires no alarm, a leader, and a linearizable read within 1 s.

    The query `serializable=true` drops the last two conditions, and `exclude=ALARM` ignores the
    alarm NOSPACE or CORRUPT.
    """
    parameters = list(parse_parameters(request.query))
    reason = await service.backend.health_failure(
        excluded={alarm for alarm in AlarmType if (b"exclude", alarm.name.encode()) in parameters},
        serializable=(b"serializable", b"true") in parameters,
    )
    service.health_counts[not reason] += 1
    body = {"health": "false" if reason else "true"}
    # An operator who is not told of deleted files would restart the member.
    if claim_of(service.backend.claimed_version).health_has_reason or reason == FILES_GONE:
        body["reason"] = reason
    if reason:
        return plain_error(503, orjson.dumps(body))
    return Response(200, (), orjson.dumps(body), sniffed_type=TEXT)


def answer_while_starting(target: bytes) -> tuple[int, bytes] | None:
    """Serves the probes for `Gate`. A member that loads or catches up is live, not ready."""
    path, _, query = target.partition(b"?")
    if path == b"/health":
        if b"serializable=true" in query.split(b"&"):
            return 200, orjson.dumps({"health": "true"})
        return 503, orjson.dumps({"health": "false", "reason": _STARTING}) + b"\n"
    if path not in PATHS:
        return None
    return (200, b"ok\n") if path.startswith(b"/livez") else (503, f"{_STARTING}\n".encode())
