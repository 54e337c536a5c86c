"""Lists the whole HTTP API: every path with its methods, its handler and its guard.

`_api.aiohttp_app.app.create_app` turns these routes into an aiohttp application, and the built-in
listener (`_api.http.handler`) serves the same ones. A guard authorizes the client before the
handler runs. Keys have no guard, because their permissions depend on the operation that the handler
parses.
"""

from functools import partial
from typing import Final

from vard_http._api.common.route_table import ANY_METHOD, Route
from vard_http._api.http import diagnostics, probes
from vard_http._api.http.metrics import metrics
from vard_http._api.http.service import Service, on_v2, serve_keys
from vard_http._api.v2 import auth, members
from vard_http._api.v2.admin_access import require_administrator_uncounted
from vard_http._api.v2.keys import MAX_FORM_BYTES
from vard_http._api.v3.assembly import PREFIXES as V3_PREFIXES
from vard_http._api.v3.assembly import V3Api
from vard_http._api.v3.services.catalog import PATHS as V3_PATHS
from vard_http._api.v3.services.catalog import RPCS
from vard_http._api.v3.services.catalog import WAITING_PATHS as V3_WAITING_PATHS
from vard_http._backup import endpoint as backup
from vard_http._history import purge
from vard_http._history.endpoint import history
from vard_http._history.erasure import HistoryEraser
from vard_http._listener.fairness import costs
from vard_http._migration import bump_endpoint
from vard_http._monitoring.reports.endpoints import MAX_BODY_BYTES, ReportEndpoints
from vard_http._standby import service as standby
from vard_http._standby.messages import PATH as STANDBY_PATH
from vard_http._ui import WebUi
from vard_http._ui.access import account
from vard_http._ui.events import events
from vard_http._ui.manual import manual_page
from vard_http._ui.routes import move_leader, redirect_browser, relay
from vard_http._ui.tree import search, tree

_v2 = partial(Route, v2=True)
_monitoring = partial(Route, monitoring=True)
_probe = partial(_monitoring, base_cost=costs.EXEMPT)
_accounts = partial(_v2, max_body=auth.MAX_BODY_BYTES, guard=on_v2(auth.authorize_collection))

V2_ROUTES: Final = (
    # Reads, writes, long polls (wait=true) and streams (stream=true).
    _v2("HEAD,GET,PUT,POST,DELETE", "/v2/keys/*", serve_keys, max_body=MAX_FORM_BYTES),
    _v2(
        "GET,POST,DELETE,PUT",
        "/v2/members/*",
        on_v2(members.members),
        guard=on_v2(members.authorize),
    ),
    _v2("GET,HEAD", "/v2/machines", on_v2(members.machines)),
    _v2("GET", "/v2/stats/store", diagnostics.stats_store),
)

V2_AUTH_ROUTES: Final = (
    _v2(
        "GET,PUT,DELETE", "/v2/auth/enable", on_v2(auth.enable), guard=on_v2(auth.authorize_enable)
    ),
    _accounts(ANY_METHOD, "/v2/auth/users/*", on_v2(auth.users)),
    _accounts(ANY_METHOD, "/v2/auth/roles/*", on_v2(auth.roles)),
)

PROCESS_ROUTES: Final = (
    Route("GET", "/version", diagnostics.version),
    _probe("GET", "/health", probes.health),
    Route(
        "PUT",
        "/config/local/log",
        diagnostics.config_log,
        guard=on_v2(require_administrator_uncounted),
    ),
)

REPLICA_ROUTES: Final = (
    _v2("GET", "/v2/stats/self", diagnostics.stats_self),
    _v2("GET", "/v2/stats/leader", diagnostics.stats_leader),
    # /livez, /readyz, and a path below them for each check.
    *(_probe("GET", path.decode(), probes.probe) for path in probes.PATHS),
    _monitoring(ANY_METHOD, "/metrics", metrics, base_cost=costs.REPORT),
    Route("GET", "/debug/vars", diagnostics.debug_vars),
    Route("GET", "/vard/backup", backup.backup, guard=backup.authorize),
    Route(
        "POST",
        bump_endpoint.PATH,
        bump_endpoint.raise_counters,
        guard=on_v2(require_administrator_uncounted),
    ),
    Route("POST", "/vard/history", history),
    Route("GET", "/vard/members", on_v2(members.member_list)),
)
"""These routes need a member's replica, so `vard-http gateway` does not serve them."""


def v3_routes(v3: V3Api) -> list[Route]:
    """Returns the JSON gateway: /v3/kv/range, /v3/watch and the paths of the other RPCs."""
    gateway = partial(Route, handler=v3.handle, guard=v3.authorize, max_body=v3.max_body)
    routes = []
    for prefix in map(bytes.decode, V3_PREFIXES):
        for path, name in V3_PATHS.items():
            is_exempt = RPCS[name].is_urgent or v3.is_streaming(path)
            route = partial(
                gateway,
                may_wait_forever=path in V3_WAITING_PATHS,
                timeout_response=v3.timeout_response,
                base_cost=costs.EXEMPT if is_exempt else costs.TASK_REQUEST,
            )
            if v3.is_streaming(path):
                stream = partial(route, websocket=v3.serve_websocket, is_duplex=True)
                routes.append(stream("POST,GET", f"{prefix}/{path}"))
            else:
                routes.append(route("POST", f"{prefix}/{path}", shortcut=v3.shortcut(path)))
        # The gateway has its own responses to unknown paths and methods.
        routes.append(gateway(ANY_METHOD, f"{prefix}/*"))
    return routes


def ui_routes(ui: WebUi) -> list[Route]:
    """Returns the web UI. `ui.route` adds its CORS headers to each handler."""
    return [
        Route(ANY_METHOD, "/", redirect_browser),
        ui.route("GET", "/ui/account", account),
        ui.route("GET", "/ui/tree/*", tree, v2=True),
        ui.route("GET", "/ui/search/*", search, v2=True),
        ui.route("GET", "/ui/events/*", events, v2=True),
        ui.route("POST", "/ui/history", history),
        ui.route("POST", "/ui/leader", partial(move_leader, ui.peers)),
        ui.route("GET,PUT,POST,DELETE", "/ui/v2/*", relay),
        ui.route("POST", "/ui/v3/*", relay),
        ui.route("GET", "/ui/check", ui.check),
        ui.route("GET", "/ui/docs/*", manual_page),
        ui.route("GET", "/ui/status/*", ui.status),
        ui.route("GET", "/ui/figures", ui.sampler.handle),
        ui.route("GET", "/ui/figures-of/*", ui.figures_of),
        # The page, its files, CORS preflights, and the responses to unknown paths and methods.
        Route(ANY_METHOD, "/ui/*", ui.page, cors=False),
    ]


def insight_routes(insight: ReportEndpoints, ui: WebUi | None) -> list[Route]:
    """Returns the reports, such as /vard/traffic and /vard/usage, also below /ui.

    They have no guard, because they show each caller what that caller's permissions allow.
    """
    routes = []
    for name, handler in insight.handlers().items():
        routes.append(Route("POST", f"/vard/{name}", handler, max_body=MAX_BODY_BYTES, cors=False))
        if ui is not None:
            routes.append(ui.route("POST", f"/ui/vard/{name}", handler))
    return routes


def purge_route(eraser: HistoryEraser) -> Route:
    """Returns the route that erases key history. No web page may call it."""
    handler = partial(purge.purge, eraser)
    return Route("GET,POST", "/vard/history/purge", handler, guard=purge.authorize, cors=False)


def standby_route(service: standby.StandbyService) -> Route:
    return Route("GET,POST", STANDBY_PATH, service.handle, guard=standby.authorize, cors=False)


def member_routes(
    service: Service, v3: V3Api, eraser: HistoryEraser, insight: ReportEndpoints, ui: WebUi | None
) -> list[Route]:
    return [
        *V2_ROUTES,
        # With --v2-data the service has mounted a read-only view of v3's users instead.
        *(() if service.routes.closest(b"/v2/auth") else V2_AUTH_ROUTES),
        *(v3_routes(v3) if v3.gateway_enabled else ()),
        *PROCESS_ROUTES,
        *REPLICA_ROUTES,
        purge_route(eraser),
        *insight_routes(insight, ui),
        *(ui_routes(ui) if ui is not None else ()),
    ]
