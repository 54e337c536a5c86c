"""Replays the v2 golden records through a gateway, which runs in this process to start quickly."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final
from unittest.mock import patch

from tests.e2e.conformance.clock import driven_clock
from tests.e2e.conformance.golden import Mismatch, Scenario, Step, replay
from tests.harness.clients import v3
from tests.harness.clients.v2 import get
from tests.harness.clients.vardctl import gateway_settings
from tests.harness.servers.gateway import PREFIX, Gateway
from tests.harness.servers.processes import Kind, Server, start_server
from tests.harness.servers.readiness import is_ready
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._api.v2_gateway import upstream, users
from vard_http._api.v2_gateway.layout import SYNC_KEY
from vard_http._config import load
from vard_http._server.gateway import UpstreamConfig, run_gateway

V3Call = tuple[str, dict[str, Any]]


def _keys(pattern: str) -> dict[str, str]:
    key = PREFIX + pattern.removesuffix("*")
    end = key[:-1] + "0" if pattern.endswith("/*") else ""
    return {"key": v3.to_base64(key), "range_end": v3.to_base64(end)}


def _grant(role: str, kind: str, pattern: str) -> V3Call:
    return "role/grant", {"name": role, "perm": {"permType": kind, **_keys(pattern)}}


def _user(name: str, password: str, *roles: str) -> list[V3Call]:
    grants = [("user/grant", {"user": name, "role": role}) for role in roles]
    return [("user/add", {"name": name, "password": password}), *grants]


_ENABLE: Final[Sequence[V3Call]] = [
    ("role/add", {"name": "guest"}),
    _grant("guest", "READWRITE", "/*"),
    ("enable", {}),
]

V3_AUTH_CALLS: Final[Mapping[str, Mapping[int, Sequence[V3Call]]]] = {
    "auth-enable": {7: _user("root", "rp", "root"), 8: _ENABLE, 29: [("disable", {})]},
    "auth-permissions": {
        1: [
            ("role/add", {"name": "ra"}),
            _grant("ra", "READ", "/a/*"),
            _grant("ra", "READ", "/exact"),
            _grant("ra", "READWRITE", "/a/x"),
        ],
        2: _user("u", "p", "ra"),
        3: _user("n", "p"),
        4: _user("root", "rp", "root"),
        5: _ENABLE,
        51: [("role/revoke", {"role": "guest", **_keys("/*")})],
        54: [_grant("guest", "READ", "/pub/*")],
        59: [("role/delete", {"role": "guest"})],
    },
}
"""A gateway cannot change users, so these steps are done through v3 instead. That lets the steps
after them be compared.
"""


def replay_through_gateway(scenario: Scenario, kind: Kind) -> list[Mismatch]:
    """Replays a scenario through a gateway to a fresh v3-only server, and returns the mismatches.

    The gateway sees every write to that server. It therefore never needs a write of its own to
    learn the current revision, and the indexes have no gaps.
    """
    cors = scenario.flags if scenario.name == "cors" else ()
    with (
        start_server(kind, ["--enable-v2=false", "--bcrypt-cost=4"]) as etcd,
        Gateway([etcd.endpoint.client_url], cors) as gateway,
        patch.multiple(
            upstream, SYNC_PUT_DELAY_SECONDS=TIMEOUT_SECONDS, PROBE_INTERVAL_SECONDS=0.2
        ),
        patch.object(users, "IDENTITY_CACHE_SECONDS", 0),
        driven_clock(scenario) as sleep,
    ):
        for _ in range(2):
            v3.put(etcd, PREFIX + SYNC_KEY.decode(), "")
        options, flags = gateway_settings(gateway.command()[4:])
        serving = run_gateway(
            load(flags, {}), UpstreamConfig(options.endpoints, options.prefix, "root", "rp")
        )
        after = partial(_apply_v3_auth_calls, scenario, etcd, gateway)
        replaying = partial(replay, scenario, gateway, created=False, after=after, sleep=sleep)
        return asyncio.run(_run_while_serving(serving, gateway, replaying))


def _apply_v3_auth_calls(scenario: Scenario, etcd: Server, gateway: Server, step: Step) -> None:
    """Runs a step's v3 calls, then advances the index as far as the step does in etcd's v2.

    There, users are keys, so changing them uses up indexes.
    """
    if step.step not in V3_AUTH_CALLS.get(scenario.name, ()):
        return

    def root_token() -> str:
        return str(
            v3.post_v3(etcd, "auth/authenticate", name="root", password="rp").get("token", "")
        )

    for path, message in V3_AUTH_CALLS[scenario.name][step.step]:
        response = v3.post_v3(etcd, f"auth/{path}", token=root_token(), **message)
        assert "error" not in response, response
    later = next(later_step for later_step in scenario.steps[step.step :] if _index(later_step))
    token = root_token()
    index = _index(later) - (later.request.method == "PUT")
    for _ in range(int(response["header"]["revision"]), index):
        v3.put(etcd, PREFIX + SYNC_KEY.decode(), "", token=token)
    assert get(gateway, "/health").status == 200
    enabled = b"true" if token else b"false"
    wait_until(
        lambda: enabled in get(gateway, "/v2/auth/enable").body,
        "the gateway to see the auth change",
    )


def _index(step: Step) -> int:
    return int(step.response.headers.get("X-Etcd-Index", 0))


async def _run_while_serving(
    serving: Coroutine[Any, Any, object], gateway: Server, work: Callable[[], list[Mismatch]]
) -> list[Mismatch]:
    task = asyncio.ensure_future(serving)
    try:
        while not await asyncio.to_thread(is_ready, gateway.port, 1, fresh=False):
            assert not task.done(), task
            await asyncio.sleep(0.01)
        return await asyncio.to_thread(work)
    finally:
        task.cancel()
        await asyncio.wait((task,))
