"""Tables of all RPCs, derived from their declarations."""

from collections.abc import Mapping
from typing import Final

from vard_http._api.v3.services.auth import AuthService
from vard_http._api.v3.services.cluster import ClusterService
from vard_http._api.v3.services.declaration import Rpc
from vard_http._api.v3.services.health import HealthService
from vard_http._api.v3.services.kv import KvService
from vard_http._api.v3.services.lease import LeaseService
from vard_http._api.v3.services.locks import LockService
from vard_http._api.v3.services.maintenance import MaintenanceService
from vard_http._api.v3.services.watch import WatchService

_SERVICES: Final = (
    KvService,
    WatchService,
    HealthService,
    LeaseService,
    LockService,
    AuthService,
    ClusterService,
    MaintenanceService,
)

RPCS: Final[Mapping[str, Rpc]] = {
    name: rpc for service in _SERVICES for name, rpc, _ in service.declarations()
}
"""By full name, such as "etcdserverpb.KV/Range"."""

PATHS: Final[Mapping[str, str]] = {
    path: name for name, rpc in RPCS.items() for path in (rpc.json, rpc.json_alias) if path
}
"""Maps each path under /v3/ or /v3beta/ to the name of its RPC (v3 contract 7)."""

WAITING_PATHS: Final = tuple(path for path, name in PATHS.items() if RPCS[name].may_wait_forever)
