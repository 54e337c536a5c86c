"""Tests of access to every HTTP route and RPC, with v2 auth, v3 auth and v2 on or off.

The routes and RPCs come from the member's own tables, so a new one fails here until ROUTES or RPCS
states its access rule. docs/reference/security.md gives the same rules for operators.
"""

import asyncio
import enum
import http.client
import itertools
import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from typing import NamedTuple

import aiohttp
import grpc
import pytest

from tests.harness.clients.channels import open_channel
from tests.harness.clients.v3 import log_in, post_v3, put
from tests.harness.servers.processes import Server, start_server
from tests.harness.tables import tables
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.http.probes import PATHS as PROBE_PATHS
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.protobuf import Message, encode

pytestmark = pytest.mark.ci


class Access(enum.Enum):
    """States what a caller needs in order to use a route or an RPC, once either API has auth."""

    PUBLIC = "is open even with auth on"
    V2_USER = "needs a valid v2 password"
    V2_RIGHTS = "needs a permission or role root of v2"
    V3_USER = "needs a login to v3"
    V3_RIGHTS = "needs a permission or role root of v3"
    V3_LOGIN = "needs a token or password, and shows what that user may read"
    ANY_LOGIN = "needs a user of an API that has auth on and is served"
    ADMINISTRATOR = "needs role root in each API whose auth is on"


class Probe(NamedTuple):
    """A request that changes nothing important if it is accepted."""

    method: str
    target: str
    allowed: Access
    body: str = ""
    needs_v2: bool = False


def probes(methods: str, target: str, allowed: Access, body: str = "") -> list[Probe]:
    needs_v2 = any(part in target for part in ("/v2/", "/tree", "/search", "/events"))
    return [Probe(method, target, allowed, body, needs_v2) for method in methods.split()]


def history_probes(target: str) -> list[Probe]:
    return [
        Probe("POST", target, Access.V2_RIGHTS, '{"key": "L2s=", "api": 2}', needs_v2=True),
        Probe("POST", target, Access.V3_RIGHTS, '{"key": "aw==", "api": 3}'),
    ]


ROUTES = {
    # Open in etcd, too.
    "/version": probes("GET", "/version", Access.PUBLIC),
    "/health": probes("GET", "/health", Access.PUBLIC),
    **{path.decode(): probes("GET", path.decode(), Access.PUBLIC) for path in PROBE_PATHS},
    "/metrics": probes("GET", "/metrics", Access.PUBLIC),
    "/debug/vars": probes("GET", "/debug/vars", Access.PUBLIC),
    "/config/local/log": probes("PUT", "/config/local/log", Access.ADMINISTRATOR),
    "/v2/machines": probes("GET HEAD", "/v2/machines", Access.PUBLIC),
    "/v2/stats/self": probes("GET", "/v2/stats/self", Access.PUBLIC),
    "/v2/stats/leader": probes("GET", "/v2/stats/leader", Access.PUBLIC),
    "/v2/stats/store": probes("GET", "/v2/stats/store", Access.PUBLIC),
    "/v2/keys": probes("GET HEAD PUT POST DELETE", "/v2/keys/k", Access.V2_RIGHTS),
    **{
        top: [
            *probes("GET", top, Access.V2_RIGHTS),
            *probes("GET PUT DELETE", f"{top}/x", Access.V2_RIGHTS),
        ]
        for top in ("/v2/auth/users", "/v2/auth/roles")
    },
    "/v2/auth/enable": [
        *probes("GET", "/v2/auth/enable", Access.PUBLIC),
        *probes("PUT DELETE", "/v2/auth/enable", Access.V2_RIGHTS),
    ],
    # etcd requires only v2's root role, and so leaves these open under v3 auth.
    "/v2/members": [
        *probes("GET", "/v2/members", Access.PUBLIC),
        *probes("POST PUT DELETE", "/v2/members", Access.ADMINISTRATOR),
        *probes("GET", "/v2/members/leader", Access.PUBLIC),
        *probes("POST PUT DELETE", "/v2/members/abc", Access.ADMINISTRATOR),
    ],
    "/vard/members": probes("GET", "/vard/members", Access.PUBLIC),
    "/vard/backup": probes("GET", "/vard/backup", Access.ADMINISTRATOR),
    "/vard/bump": probes("POST", "/vard/bump", Access.ADMINISTRATOR),
    "/vard/history": history_probes("/vard/history"),
    "/vard/standby": probes("GET POST", "/vard/standby", Access.ADMINISTRATOR),
    "/vard/history/purge": probes("GET POST", "/vard/history/purge", Access.ADMINISTRATOR),
    **{
        f"{top}/{name}": [Probe("POST", f"{top}/{name}", allowed, body)]
        for top in ("/vard", "/ui/vard")
        for name, allowed, body in (
            ("traffic", Access.ANY_LOGIN, "{}"),
            ("slow", Access.ANY_LOGIN, "{}"),
            ("watchers", Access.ANY_LOGIN, "{}"),
            ("usage", Access.V3_LOGIN, "{}"),
            ("search", Access.V3_LOGIN, '{"text": "k"}'),
            ("describe", Access.V3_LOGIN, '{"keys": ["aw=="]}'),
            ("locks", Access.V3_LOGIN, "{}"),
            ("changes", Access.V3_LOGIN, "{}"),
        )
    },
    **{
        target: [Probe("POST", target, Access.V2_RIGHTS, "{}", needs_v2=True)]
        for target in ("/vard/v2-usage", "/ui/vard/v2-usage")
    },
    "/": probes("GET", "/", Access.PUBLIC),
    "/ui": probes("GET", "/ui", Access.PUBLIC),
    "/ui/status": probes("GET", "/ui/status", Access.PUBLIC),
    "/ui/check": probes("GET", "/ui/check", Access.PUBLIC),
    "/ui/docs": probes("GET", "/ui/docs/index.md", Access.PUBLIC),
    "/ui/figures-of": probes("GET", "/ui/figures-of/1", Access.PUBLIC),
    "/ui/figures": probes("GET", "/ui/figures", Access.PUBLIC),
    "/ui/account": probes("GET", "/ui/account", Access.V2_USER),
    "/ui/tree": probes("GET", "/ui/tree/", Access.V2_RIGHTS),
    "/ui/search": probes("GET", "/ui/search/?q=k", Access.V2_RIGHTS),
    "/ui/events": probes("GET", "/ui/events/", Access.V2_RIGHTS),
    "/ui/history": history_probes("/ui/history"),
    "/ui/leader": probes("POST", "/ui/leader", Access.ADMINISTRATOR, '{"to": "abc"}'),
    "/ui/v2": [
        *probes("GET PUT POST DELETE", "/ui/v2/keys/k", Access.V2_RIGHTS),
        # The page needs these even while v2 is disabled.
        *(
            Probe(method, "/ui/v2/members/abc", Access.ADMINISTRATOR)
            for method in ("POST", "PUT", "DELETE")
        ),
    ],
    # Every path below these is tested with its RPC.
    **{
        top: probes("POST", f"{top}/kv/range", Access.V3_RIGHTS, '{"key": "aw=="}')
        for top in ("/v3", "/v3beta", "/ui/v3")
    },
}

KEY = b"k"
LEASE = 7
"""The key is attached to the lease."""

_RANGE = pb.RangeRequest(key=KEY)
_LEADER = admin.LeaderKey(name=b"e", key=KEY, rev=1, lease=LEASE)
_URLS = ["http://127.0.0.1:1"]

_REQUESTS: dict[Access, dict[str, Message]] = {
    Access.PUBLIC: {
        "Auth/Authenticate": admin.AuthenticateRequest(name="norole", password="norole"),
        "Auth/AuthStatus": admin.AuthStatusRequest(),
        "Health/Check": pb.HealthCheckRequest(),
        "Health/List": pb.HealthListRequest(),
        "Health/Watch": pb.HealthCheckRequest(),
    },
    Access.V3_USER: {
        "Lease/LeaseGrant": pb.LeaseGrantRequest(TTL=60),
        "Cluster/MemberList": pb.MemberListRequest(),
        "Maintenance/Status": pb.StatusRequest(),
    },
    Access.V3_RIGHTS: {
        "KV/Range": _RANGE,
        "KV/RangeStream": _RANGE,
        "KV/Put": pb.PutRequest(key=KEY, value=b"v"),
        "KV/DeleteRange": pb.DeleteRangeRequest(key=KEY),
        "KV/Txn": pb.TxnRequest(success=[pb.RequestOp(request_range=_RANGE)]),
        "KV/Compact": pb.CompactionRequest(revision=1),
        "Watch/Watch": pb.WatchRequest(create_request=pb.WatchCreateRequest(key=KEY)),
        "Lease/LeaseRevoke": pb.LeaseRevokeRequest(ID=LEASE),
        "Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=LEASE),
        "Lease/LeaseTimeToLive": pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True),
        "Lease/LeaseLeases": pb.LeaseLeasesRequest(),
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
        "Maintenance/Downgrade": admin.DowngradeRequest(),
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
        "Auth/UserChangePassword": admin.AuthUserChangePasswordRequest(name="norole"),
        "Auth/UserGrantRole": admin.AuthUserGrantRoleRequest(user="norole", role="root"),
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
"""Maps "Service/Method" to its rule and a request."""


def short_name(rpc: str) -> str:
    return rpc.rpartition(".")[2]


class Setup(NamedTuple):
    """States which kinds of auth are enabled, and whether the v2 API is served."""

    v2_auth: bool
    v3_auth: bool
    v2_served: bool

    @property
    def is_open(self) -> bool:
        """An API that is switched off has no say."""
        return not (self.v3_auth or (self.v2_auth and self.v2_served))

    def __str__(self) -> str:
        return "+".join(name for name, on in self._asdict().items() if on) or "nothing"


SETUPS = [Setup(*values) for values in itertools.product((False, True), repeat=3)]


def basic(user: str) -> str:
    """Returns an Authorization header. Every user's password equals the user name."""
    return "Basic " + b64encode(f"{user}:{user}".encode()).decode()


def send(server: Server, method: str, target: str, body: str, authorization: str):
    """Returns the status and, for a POST, the first line of the body, because streams never end."""
    headers = {"X-Vard-UI": "1"} | ({"Authorization": authorization} if authorization else {})
    with closing(
        http.client.HTTPConnection("127.0.0.1", server.port, TIMEOUT_SECONDS)
    ) as connection:
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        return response.status, response.readline() if method == "POST" else b""


def enable_v2_auth(server: Server) -> None:
    """Enables v2 auth. The guest role has no permissions, and `v2admin` is root in v2 only."""
    for target, body in (
        ("users/root", {"user": "root", "password": "root"}),
        ("users/norole", {"user": "norole", "password": "norole"}),
        ("users/v2admin", {"user": "v2admin", "password": "v2admin", "roles": ["root"]}),
        ("roles/guest", {"role": "guest"}),
        ("enable", {}),
    ):
        assert send(server, "PUT", f"/v2/auth/{target}", json.dumps(body), basic("root"))[0] < 300


def enable_v3_auth(server: Server) -> None:
    """Enables v3 auth. `v3admin` is root in v3 only."""
    for user in ("root", "norole", "v3admin"):
        post_v3(server, "auth/user/add", name=user, password=user)
    for user in ("root", "v3admin"):
        post_v3(server, "auth/user/grant", user=user, role="root")
    assert "error" not in post_v3(server, "auth/enable")


@pytest.fixture(
    scope="module",
    params=[pytest.param(setup, marks=pytest.mark.smoke if all(setup) else ()) for setup in SETUPS],
    ids=str,
)
def setup(request: pytest.FixtureRequest) -> Setup:
    return request.param


@pytest.fixture(scope="module")
def server(setup: Setup) -> Iterator[Server]:
    with_v2 = ["--bcrypt-cost=4"]
    without_v2 = [*with_v2, "--enable-v2=false"]
    # v2 auth can only be enabled through the v2 API, which is then switched off by a restart.
    with start_server(
        "vard", with_v2 if setup.v2_served or setup.v2_auth else without_v2
    ) as server:
        post_v3(server, "lease/grant", ID=LEASE, TTL=3600)
        put(server, KEY.decode(), "v", lease=LEASE)
        if setup.v3_auth:
            enable_v3_auth(server)
        if setup.v2_auth:
            enable_v2_auth(server)
            if not setup.v2_served:
                server.extra_flags = without_v2
                server.restart()
        yield server


def test_every_route_and_rpc_has_an_expectation() -> None:
    routes, rpcs, json_paths, *_ = tables()
    assert set(routes) == set(ROUTES)
    for path, methods in routes.items():
        assert {probe.method for probe in ROUTES[path]} >= set(methods), path
    assert set(map(short_name, rpcs)) == set(RPCS)
    assert set(json_paths.values()) <= set(rpcs)


def is_allowed(allowed: Access, setup: Setup, logged_in_to: str) -> bool:
    """Returns whether a user without roles is accepted. `logged_in_to` is "v2", "v3" or ""."""
    is_open = setup.is_open
    is_v2_user = logged_in_to == "v2" and setup.v2_auth
    is_v3_user = logged_in_to != "" and setup.v3_auth  # Both have the same name and password.
    return {
        Access.PUBLIC: True,
        Access.V2_USER: is_v2_user,
        Access.V2_RIGHTS: is_open,
        Access.V3_USER: is_open or logged_in_to == "v3",
        Access.V3_RIGHTS: is_open,
        Access.V3_LOGIN: is_open or is_v3_user,
        Access.ANY_LOGIN: is_open or is_v3_user or (is_v2_user and setup.v2_served),
        Access.ADMINISTRATOR: not (setup.v2_auth or setup.v3_auth),
    }[allowed]


def is_v3_auth_error(text: bytes) -> bool:
    return b"user name is empty" in text or b"permission denied" in text


def test_routes_reject_callers_without_permission(server: Server, setup: Setup) -> None:
    callers = {"": "", "v2": basic("norole")}
    if setup.v3_auth:
        callers["v3"] = log_in(server, "norole")
    mismatches = []
    for probe in itertools.chain(*ROUTES.values()):
        for api, authorization in callers.items():
            if api == "v2" and probe.allowed is Access.V3_RIGHTS:
                continue  # v3 treats this as an invalid token, even with auth off
            status, text = send(server, probe.method, probe.target, probe.body, authorization)
            if probe.needs_v2 and not setup.v2_served:
                as_expected = status in (400, 404)
            else:
                accepted = status != 401 and not is_v3_auth_error(text)
                as_expected = accepted == is_allowed(probe.allowed, setup, api) and status < 500
            if not as_expected:
                mismatches.append((probe.method, probe.target, api or "anonymous", status))
    assert mismatches == []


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
        if probe.allowed is Access.ADMINISTRATOR and (setup.v2_served or not probe.needs_v2):
            for authorization, allowed in callers.items():
                status, _ = send(server, probe.method, probe.target, probe.body, authorization)
                assert (status != 401) == allowed, (probe, authorization)
                assert status < 500


def test_a_request_may_combine_different_root_users_of_v2_and_v3(
    server: Server, setup: Setup
) -> None:
    headers = {"Authorization": basic("v2admin"), "X-Vard-UI": "1"}
    if setup.v3_auth:
        headers["Grpc-Metadata-Token"] = log_in(server, "v3admin")
    with server.connect() as connection:
        assert connection.request("GET", "/vard/backup", headers).status == 200


def call(channel: grpc.Channel, rpc: str, request: Message, token: str) -> bytes:
    """Returns the first response, or the error message if the call fails."""
    metadata = [("token", token)] if token else []
    responses = channel.unary_stream(f"/{rpc}")(encode(request), TIMEOUT_SECONDS, metadata)
    try:
        return next(responses)
    except grpc.RpcError as error:
        return error.details().encode()
    finally:
        responses.cancel()


def test_rpcs_reject_callers_without_permission(server: Server, setup: Setup) -> None:
    _, rpcs, json_paths, *_ = tables()
    callers = {"": ""}
    if setup.v3_auth:
        callers["v3"] = log_in(server, "norole")
    elif setup.is_open:
        # All RPCs are open and many would change the member, so two samples must suffice.
        rpcs = [rpc for rpc in rpcs if short_name(rpc) in ("KV/Range", "Cluster/MemberRemove")]
    mismatches = []
    with open_channel(server.port) as channel:
        for rpc, (api, token) in itertools.product(rpcs, callers.items()):
            allowed, request = RPCS[short_name(rpc)]
            responses = {rpc: call(channel, rpc, request, token)}
            paths = [path for path, called in json_paths.items() if called == rpc]
            for target in map("/".join, itertools.product(("/v3", "/v3beta", "/ui/v3"), paths)):
                responses[target] = send(server, "POST", target, to_json(request), token)[1]
            mismatches += [
                (target, api or "anonymous", text)
                for target, text in responses.items()
                if is_v3_auth_error(text) == is_allowed(allowed, setup, api)
            ]
    assert mismatches == []


async def test_websockets_reject_callers_without_permission(server: Server, setup: Setup) -> None:
    if setup.is_open:
        pytest.skip("all RPCs are open without auth")
    callers = {"": ()}
    if setup.v3_auth:
        callers["v3"] = ("Bearer", log_in(server, "norole"))
    _, _, json_paths, _, websocket_paths, *_ = await asyncio.to_thread(tables)
    assert websocket_paths
    async with aiohttp.ClientSession(f"http://127.0.0.1:{server.port}") as session:
        for path, (api, protocols) in itertools.product(websocket_paths, callers.items()):
            allowed, request = RPCS[short_name(json_paths[path])]
            async with session.ws_connect(f"/v3/{path}", protocols=protocols) as socket:
                await socket.send_bytes(to_json(request))
                text = await socket.receive_str(timeout=TIMEOUT_SECONDS)
            assert is_v3_auth_error(text.encode()) != is_allowed(allowed, setup, api), (path, text)


def test_the_public_command_line_has_no_passwords() -> None:
    flags = ["--discovery-user=ann:hidden", "-discovery-password", "hidden", "--bcrypt-cost=4"]
    with start_server("vard", flags) as server, server.connect() as connection:
        body = connection.request("GET", "/debug/vars").body
    assert b"hidden" not in body
    shown = '"--discovery-user=REDACTED","-discovery-password","REDACTED","--bcrypt-cost=4"'
    assert shown.encode() in body
