"""Who may use each HTTP route and each RPC, for every combination of v2 auth, v3 auth and v2.

Routes and RPCs come from the member's own tables: a new one fails here until ROUTES or RPCS says
who may use it. docs/security.md has the same rules for operators.
"""

from __future__ import annotations

import enum
import http.client
import itertools
import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from typing import NamedTuple

import grpc
import pytest

from tests.harness.processes import Server, start_server
from tests.harness.tables import tables
from tests.harness.timeouts import PATIENCE
from tests.harness.v3 import ask, log_in, put
from vard_http.v3.pb import administration as admin
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.jsonpb import to_json
from vard_http.v3.pb.protobuf import Message, encode


class For(enum.Enum):
    ANYBODY = "open with auth on, too"
    V2_USER = "needs a right v2 password, also while auth is off"
    V2_RIGHTS = "with v2 auth on, needs a permission or role root of v2"
    V3_USER = "with v3 auth on, needs a login"
    V3_RIGHTS = "with v3 auth on, needs a permission or role root of v3"
    ADMINISTRATOR = "needs role root in each API whose auth is on"


class Probe(NamedTuple):
    """A request that changes nothing of importance if it is let in."""

    method: str
    target: str
    allowed: For
    body: str = ""
    needs_v2: bool = False


def probes(methods: str, target: str, allowed: For, body: str = "") -> list[Probe]:
    needs_v2 = any(part in target for part in ("/v2/", "/tree", "/search", "/events"))
    return [Probe(method, target, allowed, body, needs_v2) for method in methods.split()]


def history(target: str) -> list[Probe]:
    return [
        Probe("POST", target, For.V2_RIGHTS, '{"key": "L2s=", "api": 2}', needs_v2=True),
        Probe("POST", target, For.V3_RIGHTS, '{"key": "aw==", "api": 3}'),
    ]


ROUTES = {
    # Open in etcd, too. So is /config/local/log, although it changes the log level.
    "/version": probes("GET", "/version", For.ANYBODY),
    "/health": probes("GET", "/health", For.ANYBODY),
    "/metrics": probes("GET", "/metrics", For.ANYBODY),
    "/debug/vars": probes("GET", "/debug/vars", For.ANYBODY),
    "/config/local/log": probes("PUT", "/config/local/log", For.ANYBODY),
    "/v2/machines": probes("GET HEAD", "/v2/machines", For.ANYBODY),
    "/v2/stats/self": probes("GET", "/v2/stats/self", For.ANYBODY),
    "/v2/stats/leader": probes("GET", "/v2/stats/leader", For.ANYBODY),
    "/v2/stats/store": probes("GET", "/v2/stats/store", For.ANYBODY),
    # As in etcd, v3 auth does not protect v2's keys and users.
    "/v2/keys": probes("GET HEAD PUT POST DELETE", "/v2/keys/k", For.V2_RIGHTS),
    "/v2/auth/users": probes("GET", "/v2/auth/users", For.V2_RIGHTS),
    "/v2/auth/users/": probes("GET PUT DELETE", "/v2/auth/users/x", For.V2_RIGHTS),
    "/v2/auth/roles": probes("GET", "/v2/auth/roles", For.V2_RIGHTS),
    "/v2/auth/roles/": probes("GET PUT DELETE", "/v2/auth/roles/x", For.V2_RIGHTS),
    "/v2/auth/enable": [
        *probes("GET", "/v2/auth/enable", For.ANYBODY),
        *probes("PUT DELETE", "/v2/auth/enable", For.V2_RIGHTS),
    ],
    # etcd asks for v2's root only, and so leaves these open under v3 auth.
    "/v2/members": [
        *probes("GET", "/v2/members", For.ANYBODY),
        *probes("POST PUT DELETE", "/v2/members", For.ADMINISTRATOR),
    ],
    "/v2/members/": [
        *probes("GET", "/v2/members/leader", For.ANYBODY),
        *probes("POST PUT DELETE", "/v2/members/abc", For.ADMINISTRATOR),
    ],
    "/vard/backup": probes("GET", "/vard/backup", For.ADMINISTRATOR),
    "/vard/history": history("/vard/history"),
    "/vard/history/purge": probes("GET POST", "/vard/history/purge", For.ADMINISTRATOR),
    "/": probes("GET", "/", For.ANYBODY),
    "/ui": probes("GET", "/ui", For.ANYBODY),
    "/ui/status": probes("GET", "/ui/status", For.ANYBODY),
    "/ui/check": probes("GET", "/ui/check", For.ANYBODY),
    "/ui/figures": probes("GET", "/ui/figures", For.ANYBODY),
    "/ui/account": probes("GET", "/ui/account", For.V2_USER),
    "/ui/tree": probes("GET", "/ui/tree/", For.V2_RIGHTS),
    "/ui/search": probes("GET", "/ui/search/?q=k", For.V2_RIGHTS),
    "/ui/events": probes("GET", "/ui/events/", For.V2_RIGHTS),
    "/ui/history": history("/ui/history"),
    "/ui/leader": probes("POST", "/ui/leader", For.ADMINISTRATOR, '{"to": "abc"}'),
    "/ui/v2": [
        *probes("GET PUT POST DELETE", "/ui/v2/keys/k", For.V2_RIGHTS),
        *probes("POST PUT DELETE", "/ui/v2/members/abc", For.ADMINISTRATOR),
    ],
    # Every path below these is tested with its RPC.
    **{
        top: probes("POST", f"{top.removesuffix('/kv')}/kv/range", For.V3_RIGHTS, '{"key": "aw=="}')
        for top in ("/v3", "/v3/kv", "/v3beta", "/v3beta/kv", "/ui/v3")
    },
}

KEY, LEASE = b"k", 7
"""The key is attached to the lease."""

_RANGE = pb.RangeRequest(key=KEY)
_LEADER = admin.LeaderKey(name=b"e", key=KEY, rev=1, lease=LEASE)
_URLS = ["http://127.0.0.1:1"]

_REQUESTS: dict[For, dict[str, Message]] = {
    For.ANYBODY: {
        "Auth/Authenticate": admin.AuthenticateRequest(name="nobody", password="nobody"),
        "Health/Check": pb.HealthCheckRequest(),
    },
    For.V3_USER: {
        "Lease/LeaseGrant": pb.LeaseGrantRequest(TTL=60),
        "Lease/LeaseLeases": pb.LeaseLeasesRequest(),
        "Cluster/MemberList": pb.MemberListRequest(),
        "Maintenance/Status": pb.StatusRequest(),
    },
    For.V3_RIGHTS: {
        "KV/Range": _RANGE,
        "KV/Put": pb.PutRequest(key=KEY, value=b"v"),
        "KV/DeleteRange": pb.DeleteRangeRequest(key=KEY),
        "KV/Txn": pb.TxnRequest(success=[pb.RequestOp(request_range=_RANGE)]),
        "KV/Compact": pb.CompactionRequest(revision=1),
        "Watch/Watch": pb.WatchRequest(create_request=pb.WatchCreateRequest(key=KEY)),
        "Lease/LeaseRevoke": pb.LeaseRevokeRequest(ID=LEASE),
        "Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=LEASE),
        "Lease/LeaseTimeToLive": pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True),
        "Lock/Lock": admin.LockRequest(name=b"l"),
        "Lock/Unlock": admin.UnlockRequest(key=KEY),
        "Election/Campaign": admin.CampaignRequest(name=b"e"),
        "Election/Proclaim": admin.ProclaimRequest(leader=_LEADER),
        "Election/Resign": admin.ResignRequest(leader=_LEADER),
        "Election/Leader": admin.LeaderRequest(name=b"e"),
        "Election/Observe": admin.LeaderRequest(name=b"e"),
        "Cluster/MemberAdd": admin.MemberAddRequest(peerURLs=_URLS, isLearner=True),
        "Cluster/MemberRemove": admin.MemberRemoveRequest(ID=1),
        "Cluster/MemberUpdate": admin.MemberUpdateRequest(ID=1, peerURLs=_URLS),
        "Cluster/MemberPromote": admin.MemberPromoteRequest(ID=1),
        "Maintenance/Alarm": pb.AlarmRequest(action=pb.AlarmAction.DEACTIVATE),
        "Maintenance/Defragment": admin.DefragmentRequest(),
        "Maintenance/Hash": admin.HashRequest(),
        "Maintenance/HashKV": admin.HashKVRequest(),
        "Maintenance/Snapshot": admin.SnapshotRequest(),
        "Maintenance/MoveLeader": admin.MoveLeaderRequest(targetID=1),
        "Auth/AuthEnable": admin.AuthEnableRequest(),
        "Auth/AuthDisable": admin.AuthDisableRequest(),
        "Auth/UserAdd": admin.AuthUserAddRequest(name="x"),
        "Auth/UserGet": admin.AuthUserGetRequest(name="root"),
        "Auth/UserList": admin.AuthUserListRequest(),
        "Auth/UserDelete": admin.AuthUserDeleteRequest(name="x"),
        "Auth/UserChangePassword": admin.AuthUserChangePasswordRequest(name="nobody"),
        "Auth/UserGrantRole": admin.AuthUserGrantRoleRequest(user="nobody", role="root"),
        "Auth/UserRevokeRole": admin.AuthUserRevokeRoleRequest(name="x", role="x"),
        "Auth/RoleAdd": admin.AuthRoleAddRequest(name="x"),
        "Auth/RoleGet": admin.AuthRoleGetRequest(role="x"),
        "Auth/RoleList": admin.AuthRoleListRequest(),
        "Auth/RoleDelete": admin.AuthRoleDeleteRequest(role="x"),
        "Auth/RoleGrantPermission": admin.AuthRoleGrantPermissionRequest(
            name="x", perm=admin.Permission(key=KEY)
        ),
        "Auth/RoleRevokePermission": admin.AuthRoleRevokePermissionRequest(role="x", key=KEY),
    },
}
RPCS = {
    name: (allowed, request)
    for allowed, requests in _REQUESTS.items()
    for name, request in requests.items()
}
"""By service and method. As in etcd, v2 auth protects none of them."""


def short(rpc: str) -> str:
    return rpc.rpartition(".")[2]


class Setup(NamedTuple):
    v2_auth: bool
    v3_auth: bool
    v2_served: bool

    def __str__(self) -> str:
        return "+".join(name for name, on in self._asdict().items() if on) or "nothing"


SETUPS = [Setup(*values) for values in itertools.product((False, True), repeat=3)]


def basic(user: str) -> str:
    """Every user's password is the same as the name."""
    return "Basic " + b64encode(f"{user}:{user}".encode()).decode()


def send(server: Server, method: str, target: str, body: str, authorization: str):
    """The status, and the first line of a response to POST; streams do not end."""
    headers = {"X-Vard-UI": "1"} | ({"Authorization": authorization} if authorization else {})
    with closing(http.client.HTTPConnection("127.0.0.1", server.port, PATIENCE)) as connection:
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        return response.status, response.readline() if method == "POST" else b""


def enable_v2_auth(server: Server) -> None:
    """Role guest may do nothing, and `v2admin` has role root in v2 only."""
    for target, body in (
        ("users/root", {"user": "root", "password": "root"}),
        ("users/nobody", {"user": "nobody", "password": "nobody"}),
        ("users/v2admin", {"user": "v2admin", "password": "v2admin", "roles": ["root"]}),
        ("roles/guest", {"role": "guest"}),
        ("enable", {}),
    ):
        assert send(server, "PUT", f"/v2/auth/{target}", json.dumps(body), "")[0] in (200, 201)


def enable_v3_auth(server: Server) -> None:
    """`v3admin` has role root in v3 only."""
    ask(server, "lease/grant", ID=LEASE, TTL=3600)
    put(server, KEY.decode(), "v", lease=LEASE)
    for user in ("root", "nobody", "v3admin"):
        ask(server, "auth/user/add", name=user, password=user)
    for user in ("root", "v3admin"):
        ask(server, "auth/user/grant", user=user, role="root")
    assert "error" not in ask(server, "auth/enable")


@pytest.fixture(scope="module", params=SETUPS, ids=str)
def setup(request: pytest.FixtureRequest) -> Setup:
    return request.param


@pytest.fixture(scope="module")
def server(setup: Setup) -> Iterator[Server]:
    flag = "--enable-v2=false"
    with start_server("vard", [] if setup.v2_served or setup.v2_auth else [flag]) as server:
        if setup.v2_auth:
            enable_v2_auth(server)
            if not setup.v2_served:
                server.extra_flags = [flag]
                server.restart()
        if setup.v3_auth:
            enable_v3_auth(server)
        yield server


def test_every_route_and_rpc_has_an_expectation() -> None:
    routes, rpcs, json_paths = tables()
    assert set(routes) == set(ROUTES)
    for path, methods in routes.items():
        assert {probe.method for probe in ROUTES[path]} >= set(methods), path
    assert set(map(short, rpcs)) == set(RPCS)
    assert set(json_paths.values()) <= set(rpcs)


def is_allowed(allowed: For, setup: Setup, logged_in_to: str) -> bool:
    """Whether a caller without any role gets in; `logged_in_to` is "v2", "v3" or empty."""
    return {
        For.ANYBODY: True,
        For.V2_USER: logged_in_to == "v2" and setup.v2_auth,
        For.V2_RIGHTS: not setup.v2_auth,
        For.V3_USER: not setup.v3_auth or logged_in_to == "v3",
        For.V3_RIGHTS: not setup.v3_auth,
        For.ADMINISTRATOR: not setup.v2_auth and not setup.v3_auth,
    }[allowed]


def is_v3_refusal(text: bytes) -> bool:
    return b"user name is empty" in text or b"permission denied" in text


def test_routes_refuse_callers_without_rights(server: Server, setup: Setup) -> None:
    callers = {"": "", "v2": basic("nobody")}
    if setup.v3_auth:
        callers["v3"] = log_in(server, "nobody")
    wrong = []
    for probe in itertools.chain(*ROUTES.values()):
        for api, authorization in callers.items():
            if api == "v2" and probe.allowed is For.V3_RIGHTS:
                continue  # v3 takes this for an invalid token, even while auth is off
            status, text = send(server, probe.method, probe.target, probe.body, authorization)
            if probe.needs_v2 and not setup.v2_served:
                as_expected = status in (400, 404)
            else:
                let_in = status != 401 and not is_v3_refusal(text)
                as_expected = let_in == is_allowed(probe.allowed, setup, api) and status < 500
            if not as_expected:
                wrong.append((probe.method, probe.target, api or "anonymous", status))
    assert wrong == []


def test_an_administrator_is_root_in_each_api_whose_auth_is_on(
    server: Server, setup: Setup
) -> None:
    callers = {
        basic("root"): True,
        basic("v2admin"): not setup.v3_auth,
        basic("v3admin"): not setup.v2_auth,
    }
    if setup.v3_auth:
        callers[log_in(server, "v3admin")] = not setup.v2_auth
        callers["forged.1"] = False
    for probe in itertools.chain(*ROUTES.values()):
        if probe.allowed is For.ADMINISTRATOR and (setup.v2_served or not probe.needs_v2):
            for authorization, allowed in callers.items():
                status, _ = send(server, probe.method, probe.target, probe.body, authorization)
                assert (status != 401) == allowed, (probe, authorization)
                assert status < 500


def test_different_roots_of_both_apis_administer_together(server: Server, setup: Setup) -> None:
    headers = {"Authorization": basic("v2admin"), "X-Vard-UI": "1"}
    if setup.v3_auth:
        headers["Grpc-Metadata-Token"] = log_in(server, "v3admin")
    with server.connect() as connection:
        assert connection.request("GET", "/vard/backup", headers).status == 200


def call(channel: grpc.Channel, rpc: str, request: Message, token: str) -> bytes:
    """The first response, or the text of the status."""
    metadata = [("token", token)] if token else []
    responses = channel.unary_stream(f"/{rpc}")(encode(request), PATIENCE, metadata)
    try:
        return next(responses)
    except grpc.RpcError as error:
        return error.details().encode()
    finally:
        responses.cancel()


def test_rpcs_refuse_callers_without_rights(server: Server, setup: Setup) -> None:
    _, rpcs, json_paths = tables()
    callers = {"": ""}
    if setup.v3_auth:
        callers["v3"] = log_in(server, "nobody")
    else:
        # All are open, and many would change the member: one of each kind has to do.
        rpcs = [rpc for rpc in rpcs if short(rpc) in ("KV/Range", "Cluster/MemberRemove")]
    wrong = []
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        for rpc, (api, token) in itertools.product(rpcs, callers.items()):
            allowed, request = RPCS[short(rpc)]
            responses = {rpc: call(channel, rpc, request, token)}
            paths = [path for path, called in json_paths.items() if called == rpc]
            for target in map("/".join, itertools.product(("/v3", "/v3beta", "/ui/v3"), paths)):
                responses[target] = send(server, "POST", target, to_json(request), token)[1]
            wrong += [
                (target, api or "anonymous", text)
                for target, text in responses.items()
                if is_v3_refusal(text) == is_allowed(allowed, setup, api)
            ]
    assert wrong == []
