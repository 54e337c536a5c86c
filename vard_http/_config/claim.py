"""The table of behaviours that depend on --claim-version.

etcd's minor versions respond differently to some requests (3.5-3.7 contract 5 and 6). Each such
difference is an attribute of `Claim`, and no other module compares versions.

A claim belongs to one member, and members with different claims must reach the same state. It is
therefore read only where a request is validated or a response is written. The packages that apply
log entries must not import this module, which `make lint` checks.
"""

import functools
from typing import Final

from vard_http import ETCD_VERSION
from vard_http._util.grpc_codes import Code


class Claim:
    """Says how a member behaves that reports itself as this etcd version.

    Only the minor version counts: any 3.5.N behaves like the latest 3.5.
    """

    def __init__(self, version: str) -> None:
        major, minor = (int(number) for number in version.split(".")[:2])
        since_3_5 = (major, minor) >= (3, 5)
        since_3_6 = (major, minor) >= (3, 6)

        self.version: Final = version
        self.minor_version: Final = f"{major}.{minor}"
        self.cluster_version: Final = f"{major}.{minor}.0"
        """Clients see this as the cluster's version. The stored one is always 3.4.0."""

        # Validation of requests.
        self.ignores_token_without_auth: Final = since_3_5
        """While auth is disabled, a token is ignored instead of being rejected as invalid."""
        self.rejects_negative_watch_revision: Final = since_3_5
        """A watch from a negative revision is cancelled in the response that creates it."""
        self.rejects_empty_permission_range: Final = since_3_5
        """RoleGrantPermission fails for a range that contains no key."""
        self.hashes_compacted_revision: Final = since_3_5
        """HashKV accepts the revision of the last compaction."""
        self.rejects_unknown_sort_order: Final = since_3_6
        """A `sort_order` outside the enum is an error instead of meaning NONE."""

        # Fields of responses.
        self.health_has_reason: Final = since_3_5
        """The body of /health has a `reason`."""
        self.alarm_has_header: Final = since_3_5
        """The response of Alarm has a header."""
        self.storage_version: Final = self.cluster_version if since_3_6 else ""
        """/version, Status and Snapshot report this version of the storage, unless it is empty."""
        self.status_has_quota: Final = since_3_6
        """Status reports `dbSizeQuota` and `downgradeInfo`."""
        self.hash_has_revision: Final = since_3_6
        """HashKV reports the revision that it has hashed."""
        self.root_role_lists_all_keys: Final = since_3_6
        """RoleGet of `root` lists one permission for all keys instead of the granted ones."""

        # Error codes.
        self.deadline_code: Final = int(Code.DEADLINE_EXCEEDED if since_3_5 else Code.UNKNOWN)
        """A gRPC call whose `grpc-timeout` runs out ends with this code."""
        self.maintenance_has_auth_codes: Final = since_3_6
        """Maintenance rejects a caller with the same statuses as KV, instead of with Unknown."""
        self.unsupported_code: Final = int(
            Code.FAILED_PRECONDITION if since_3_6 else Code.UNAVAILABLE
        )
        """The errors `not capable` and `rpc not supported for learner` have this gRPC code."""

        # The JSON gateway.
        older_fields = ("error", "code", "message") if since_3_5 else ("error", "message", "code")
        self.json_error_fields: Final = ("code", "message") if since_3_6 else older_fields
        """The error of a unary call has these fields, in this order."""
        self.json_error_has_trailer: Final = not since_3_5
        """An error from a method has the header `Trailer`."""
        self.failed_precondition_http_status: Final = 400 if since_3_5 else 412
        """The gRPC code FailedPrecondition becomes this HTTP status."""
        self.json_errors_are_statuses: Final = since_3_6
        """Errors of streams, of paths and of HTTP methods have the form of a unary call's error."""
        self.parses_json_as_protojson: Final = since_3_6
        """Requests are parsed by the rules of Go's protojson instead of those of its jsonpb."""

        # The log.
        self.logs_with_zap_by_default: Final = since_3_5
        """Without --logger, the log has JSON lines instead of capnslog's."""
        self.zap_time_precision: Final = "microseconds" if since_3_5 else "milliseconds"


claim_of: Final = functools.cache(Claim)
"""Returns the Claim of a version such as "3.5.24"."""

DEFAULT_CLAIM: Final = claim_of(ETCD_VERSION)
