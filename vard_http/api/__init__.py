"""HTTP: what clients and strangers see of a node."""

from vard_http.api.backend import MemberBackend as MemberBackend
from vard_http.api.execution import ClientLimits as ClientLimits
from vard_http.api.peers import PeerSite as PeerSite
from vard_http.api.service import Service as Service
