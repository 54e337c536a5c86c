"""Keeps modules, functions and classes importable under their paths of earlier releases.

An old path yields the very module that the new path does, so classes compare equal and patches
reach both. The project's own code uses only the new paths.
"""

import sys
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # Importing importlib.abc would slow down every start.

_PREFIX: Final = "vard_http."

NEW_PATHS: Final = {
    "accounting": "web.accounting",
    "accounting.model": "web.accounting.model",
    "accounting.prefixes": "web.accounting.prefixes",
    "accounting.recorder": "web.accounting.recorder",
    "accounting.sampling": "web.accounting.sampling",
    "accounting.slow": "web.accounting.slow",
    "accounting.traffic": "web.accounting.traffic",
    "backup.directory": "legacy.backup_directory",
    "claim": "config.claim",
    "client.asking": "client.legacy.asking",
    "client.asynchronous": "client.legacy.asynchronous",
    "client.asynchronous_locks": "client.legacy.asynchronous_locks",
    "client.asynchronous_watch": "client.legacy.asynchronous_watch",
    "client.authorization": "client.transport.authorization",
    "client.blocking": "client.legacy.blocking",
    "client.blocking_locks": "client.legacy.blocking_locks",
    "client.blocking_watch": "client.legacy.blocking_watch",
    "client.connections": "client.transport.connections",
    "client.dialing": "dial.dialing",
    "client.electing": "client.legacy.electing",
    "client.endpoints": "client.transport.endpoints",
    "client.exchange": "client.transport.exchange",
    "client.faces": "client.legacy.faces",
    "client.hostnames": "dial.hostnames",
    "client.keepalive": "client.recipes.keepalive",
    "client.living": "client.legacy.living",
    "client.locks": "client.recipes.locks",
    "client.methods": "client.runtime.methods",
    "client.mirror": "client.recipes.mirror",
    "client.pem": "dial.pem",
    "client.queueing": "client.recipes.queueing",
    "client.sockets": "dial.sockets",
    "client.space": "client.legacy.space",
    "client.streams": "client.runtime.streams",
    "client.sync": "client.runtime.sync",
    "client.tls": "dial.tls",
    "client.tls_context": "dial.tls_context",
    "config.log_rotation": "config.log.rotation",
    "ctl.accounts": "ctl.apis.accounts",
    "ctl.auth": "ctl.commands.cluster.auth",
    "ctl.backends": "ctl.apis.backends",
    "ctl.backup": "ctl.commands.cluster.backup",
    "ctl.bench": "ctl.commands.monitoring.bench",
    "ctl.bench_report": "ctl.commands.monitoring.bench_report",
    "ctl.check": "ctl.commands.monitoring.check",
    "ctl.cluster_health": "ctl.commands.cluster.cluster_health",
    "ctl.console": "ctl.output.console",
    "ctl.diff": "ctl.commands.data.diff",
    "ctl.directories": "ctl.commands.data.directories",
    "ctl.du": "ctl.commands.monitoring.du",
    "ctl.dump": "ctl.commands.data.dump",
    "ctl.dump_format": "ctl.apis.dump_format",
    "ctl.edit": "ctl.commands.data.edit",
    "ctl.escapes": "ctl.output.escapes",
    "ctl.events": "ctl.apis.events",
    "ctl.find": "ctl.commands.data.find",
    "ctl.formatting": "ctl.output.formatting",
    "ctl.hints": "ctl.apis.hints",
    "ctl.history": "ctl.commands.data.history",
    "ctl.import_snapshot": "ctl.commands.data.import_snapshot",
    "ctl.keys": "ctl.commands.data.keys",
    "ctl.keyspace": "ctl.apis.keyspace",
    "ctl.lease": "ctl.commands.coordination.lease",
    "ctl.load": "ctl.commands.data.load",
    "ctl.lock": "ctl.commands.coordination.lock",
    "ctl.lock_api": "ctl.apis.lock_api",
    "ctl.maintenance": "ctl.commands.cluster.maintenance",
    "ctl.members": "ctl.commands.cluster.members",
    "ctl.membership": "ctl.apis.membership",
    "ctl.objects": "ctl.output.objects",
    "ctl.pidfd": "ctl.commands.coordination.pidfd",
    "ctl.probe": "ctl.apis.probe",
    "ctl.processes": "ctl.commands.coordination.processes",
    "ctl.purge": "ctl.commands.data.purge",
    "ctl.reports": "ctl.apis.reports",
    "ctl.restore": "ctl.commands.data.restore",
    "ctl.rich_console": "ctl.output.rich_console",
    "ctl.slow": "ctl.commands.monitoring.slow",
    "ctl.status": "ctl.commands.monitoring.status",
    "ctl.subtree": "ctl.apis.subtree",
    "ctl.top": "ctl.commands.monitoring.top",
    "ctl.transfer": "ctl.apis.transfer",
    "ctl.tree": "ctl.commands.data.tree",
    "ctl.v2": "ctl.apis.v2",
    "ctl.v2.accounts": "ctl.apis.v2.accounts",
    "ctl.v2.keyspace": "ctl.apis.v2.keyspace",
    "ctl.v2.locks": "ctl.apis.v2.locks",
    "ctl.v2.transfer": "ctl.apis.v2.transfer",
    "ctl.v3": "ctl.apis.v3",
    "ctl.v3.accounts": "ctl.apis.v3.accounts",
    "ctl.v3.dump_format": "ctl.apis.v3.dump_format",
    "ctl.v3.history": "ctl.apis.v3.history",
    "ctl.v3.keyspace": "ctl.apis.v3.keyspace",
    "ctl.v3.leases": "ctl.apis.v3.leases",
    "ctl.v3.loader": "ctl.apis.v3.loader",
    "ctl.v3.locks": "ctl.apis.v3.locks",
    "ctl.v3.ranges": "ctl.apis.v3.ranges",
    "ctl.v3.search": "ctl.apis.v3.search",
    "ctl.v3.transfer": "ctl.apis.v3.transfer",
    "ctl.watch": "ctl.commands.data.watch",
    "ctl.watchers": "ctl.commands.monitoring.watchers",
    "ctl.why": "ctl.commands.cluster.why",
    "files": "util.files",
    "health": "monitoring.diagnosis",
    "health.clock": "monitoring.diagnosis.clock",
    "health.metrics": "monitoring.diagnosis.metrics",
    "health.poll": "monitoring.diagnosis.poll",
    "health.quantiles": "monitoring.diagnosis.quantiles",
    "health.rules": "monitoring.diagnosis.rules",
    "health.snapshot": "monitoring.diagnosis.snapshot",
    "health.units": "util.formatting",
    "httpapi.backup": "backup.endpoint",
    "httpapi.keys": "v2.keys_handler",
    "httpapi.scans": "web.scans",
    "insight": "monitoring.reports",
    "insight.access": "monitoring.reports.access",
    "insight.endpoints": "monitoring.reports.endpoints",
    "insight.peers": "monitoring.reports.peers",
    "insight.reports": "monitoring.reports.messages",
    "insight.search": "monitoring.reports.search",
    "insight.statistics": "monitoring.reports.statistics",
    "insight.traffic": "monitoring.reports.traffic",
    "insight.usage": "monitoring.reports.usage",
    "insight.watchers": "monitoring.reports.watchers",
    "monitoring.diagnosis.units": "util.formatting",
    "kubernetes": "pb.kubernetes",
    "logger": "util.logger",
    "logs": "config.log.setup",
    "net.fairness.demand": "legacy._demand",
    "randomness": "util.randomness",
    "rejoin.decision": "legacy.start_decision",
    "replica.admission": "replica.cluster.admission",
    "replica.free_space": "replica.maintenance.free_space",
    "replica.full_disk": "replica.cycle.full_disk",
    "replica.history_erasure": "replica.maintenance.history_erasure",
    "replica.join": "replica.cluster.join",
    "replica.log_gap": "replica.maintenance.log_gap",
    "replica.loop": "replica.cycle.loop",
    "replica.membership": "replica.cluster.membership",
    "replica.presence": "replica.cluster.presence",
    "replica.proposals": "replica.requests.proposals",
    "replica.quota": "replica.disk.quota",
    "replica.reads": "replica.requests.reads",
    "replica.ready": "replica.cycle.ready",
    "replica.ready_handler": "replica.cycle.ready_handler",
    "replica.reconfiguration": "replica.cluster.reconfiguration",
    "replica.scrub": "replica.maintenance.scrub",
    "replica.snapshot_sender": "replica.disk.snapshot_sender",
    "replica.snapshotter": "replica.disk.snapshotter",
    "replica.timer": "replica.cycle.timer",
    "replica.writer": "replica.disk.writer",
    "rotating_file": "config.log.rotating_file",
    "server.discovery.grpc_client": "legacy.grpc_client",
    "storage.auto_vacuum": "storage.legacy.auto_vacuum",
    "storage.old_rows": "storage.legacy.old_rows",
    "terminal": "util.terminal",
    "v2.api": "v2",
    "v2.api.admin_access": "v2.admin_access",
    "v2.api.administration": "v2.administration",
    "v2.api.auth": "v2.auth",
    "v2.api.authorizer": "v2.authorizer",
    "v2.api.backend": "v2.backend",
    "v2.api.basic_auth": "web.basic_auth",
    "v2.api.execution": "v2.execution",
    "v2.api.form": "v2.form",
    "v2.api.keys": "v2.keys",
    "v2.api.members": "v2.members",
    "v2.api.metering": "v2.metering",
    "v2.api.passwords": "web.passwords",
    "v2.api.request": "web.request",
    "v2.api.route_table": "web.route_table",
    "v2.api.service": "httpapi.service",
    "v2.on_v3": "gateway",
    "v2.on_v3.backend": "gateway.backend",
    "v2.on_v3.changes": "gateway.remote",
    "v2.on_v3.layout": "gateway.layout",
    "v2.on_v3.leases": "gateway.leases",
    "v2.on_v3.mirror": "gateway.mirror",
    "v2.on_v3.planning": "gateway.planning",
    "v2.on_v3.upstream": "gateway.upstream",
    "v2.on_v3.users": "gateway.users",
    "v2.store": "statemachine.v2",
    "v2.store.auth_json": "statemachine.v2.auth_json",
    "v2.store.auth_model": "statemachine.v2.auth_model",
    "v2.store.auth_store": "statemachine.v2.auth_store",
    "v2.store.command": "statemachine.v2.command",
    "v2.store.errors": "statemachine.v2.errors",
    "v2.store.event": "statemachine.v2.event",
    "v2.store.event_history": "statemachine.v2.event_history",
    "v2.store.keyspace": "statemachine.v2.keyspace",
    "v2.store.listing": "statemachine.v2.listing",
    "v2.store.snapshot": "statemachine.v2.snapshot",
    "v2.store.stats": "statemachine.v2.stats",
    "v2.store.store": "statemachine.v2.store",
    "v2.store.sweeper": "statemachine.v2.sweeper",
    "v2.store.tree": "statemachine.v2.tree",
    "v2.store.ttl": "statemachine.v2.ttl",
    "v2.store.watch": "statemachine.v2.watch",
    "v3.mvcc": "statemachine.mvcc",
    "v3.mvcc.alarms": "statemachine.mvcc.alarms",
    "v3.mvcc.apply": "statemachine.mvcc.log.apply",
    "v3.mvcc.auth_store": "statemachine.mvcc.auth.auth_store",
    "v3.mvcc.batches": "statemachine.mvcc.log.batches",
    "v3.mvcc.checkpoints": "statemachine.mvcc.lease.checkpoints",
    "v3.mvcc.commands": "statemachine.mvcc.log.commands",
    "v3.mvcc.deferred": "statemachine.mvcc.reads.deferred",
    "v3.mvcc.errors": "statemachine.mvcc.errors",
    "v3.mvcc.etcd_rows": "statemachine.mvcc.keys.etcd_rows",
    "v3.mvcc.events": "statemachine.mvcc.watch.events",
    "v3.mvcc.key_history": "statemachine.mvcc.keys.key_history",
    "v3.mvcc.key_index": "statemachine.mvcc.keys.key_index",
    "v3.mvcc.keyvalue": "statemachine.mvcc.keys.keyvalue",
    "v3.mvcc.lease_expiry": "statemachine.mvcc.lease.lease_expiry",
    "v3.mvcc.leases": "statemachine.mvcc.lease.leases",
    "v3.mvcc.obsolete": "statemachine.mvcc.keys.obsolete",
    "v3.mvcc.old_batches": "statemachine.mvcc.log.old_batches",
    "v3.mvcc.pending": "statemachine.mvcc.reads.pending",
    "v3.mvcc.permissions": "statemachine.mvcc.auth.permissions",
    "v3.mvcc.ranges": "statemachine.mvcc.reads.ranges",
    "v3.mvcc.readers": "statemachine.mvcc.keys.readers",
    "v3.mvcc.retention": "statemachine.mvcc.keys.retention",
    "v3.mvcc.revisions": "statemachine.mvcc.keys.revisions",
    "v3.mvcc.rows": "statemachine.mvcc.keys.rows",
    "v3.mvcc.stamps": "statemachine.mvcc.keys.stamps",
    "v3.mvcc.store": "statemachine.mvcc.store",
    "v3.mvcc.transactions": "statemachine.mvcc.transactions",
    "v3.mvcc.validation": "statemachine.mvcc.validation",
    "v3.mvcc.watch_hub": "statemachine.mvcc.watch.watch_hub",
    "v3.mvcc.watch_stream": "statemachine.mvcc.watch.watch_stream",
    "v3.mvcc.watcher": "statemachine.mvcc.watch.watcher",
    "v3.mvcc.watcher_index": "statemachine.mvcc.watch.watcher_index",
    "v3.pb": "pb",
    "v3.pb.administration": "pb.administration",
    "v3.pb.jsonpb": "pb.jsonpb",
    "v3.pb.messages": "pb.messages",
    "v3.pb.protobuf": "pb.protobuf",
    "v3.pb.protojson": "pb.protojson",
    "v3.pb.tags": "pb.tags",
    "v3.rpc.json_paths": "v3.services.catalog",
    "v3.rpc.slices": "replica.slices",
    "v3.rpc.streaming": "v3.rpc.large_response",
    "v3.services.api": "v3.assembly",
    "v3.services.authorizer": "v3.backend.authorizer",
    "v3.services.compaction": "v3.backend.compaction",
    "v3.services.compaction_hash": "v3.backend.compaction_hash",
    "v3.services.deferred_responses": "v3.rpc.long_reads",
    "v3.services.executor": "v3.backend.executor",
    "v3.services.hash_check": "v3.integrity.hash_check",
    "v3.services.lease_checkpoints": "v3.leases.lease_checkpoints",
    "v3.services.lease_forwarding": "v3.leases.lease_forwarding",
    "v3.services.lease_keepalive": "v3.leases.lease_keepalive",
    "v3.services.lessor": "v3.leases.lessor",
    "v3.services.member": "v3.backend.backend",
    "v3.services.peer_hashes": "v3.integrity.peer_hashes",
    "v3.services.peer_http": "peer.http_client",
    "v3.peer_http": "peer.http_client",
    "v3.services.proposals": "v3.backend.proposals",
    "v3.services.quota": "v3.backend.quota",
    "v3.services.tokens": "v3.backend.tokens",
    "v3.services.unapplied_leases": "v3.leases.unapplied_leases",
    "v3.services.watcher_sync": "v3.backend.watcher_sync",
    "v3.services.write_errors": "v3.backend.write_errors",
}
"""The present path of each moved module, by its old path. Both are relative to `vard_http`."""

MOVED_PACKAGES: Final = NEW_PATHS.keys() & {path.rpartition(".")[0] for path in NEW_PATHS}
"""These yield a copy of the new package. Otherwise `from old_package import module` would search
the new one, which may lack that module or have another of the same name."""

OLD_NAMES: Final[dict[str, dict[str, str]]] = {
    "backup.background.threads": {"in_thread": "util.threads:in_thread"},
    "backup.continuous.shipper": {
        "SURVEY_INTERVAL_SECONDS": "backup.continuous.shipper:AUDIT_INTERVAL_SECONDS"
    },
    "backup.download": {"back_up_member": "legacy.files:back_up_member"},
    "backup.etcd.bbolt": {"DatabaseWriter": "gocompat.bbolt:DatabaseWriter"},
    "backup.etcd.database": {
        "is_importable_hash": "legacy.passwords:is_importable_hash",
        "remove_costly_hashes": "legacy.passwords:remove_costly_hashes",
        "skipped_passwords_note": "legacy.passwords:skipped_passwords_note",
    },
    "backup.tree": {
        "pluralize": "util.formatting:pluralize",
        "printable_path": "util.formatting:printable_path",
        "summarize_paths": "util.formatting:summarize_paths",
    },
    "client.cluster": {
        "parsed": "client.cluster:json_reader",
        "listed": "client.cluster:checked_list",
    },
    "client.keys": {"Parameters": "client.requests:Parameters"},
    "client.legacy": {},
    "client.legacy.asking": {
        "Asking": "client.base:BaseClient",
        "BlockingAsking": "client.base:BlockingBaseClient",
        "AsynchronousAsking": "client.base:AsyncBaseClient",
        "Tls": "dial.tls:Tls",
        "Path": "dial.tls:Path",
        "basic": "client.transport.authorization:basic_auth_header",
    },
    "client.legacy.asynchronous": {"AsyncClient": "client.operations:AsyncClient"},
    "client.legacy.asynchronous_locks": {
        "AsyncElection": "client.recipes.locks:AsyncElection",
        "AsyncLock": "client.recipes.locks:AsyncLock",
    },
    "client.legacy.asynchronous_watch": {"AsyncWatch": "client.runtime.streams:AsyncWatch"},
    "client.legacy.blocking": {"Client": "client.operations:Client"},
    "client.legacy.blocking_locks": {
        "Election": "client.recipes.locks:Election",
        "Lock": "client.recipes.locks:Lock",
    },
    "client.legacy.blocking_watch": {"Watch": "client.runtime.streams:Watch"},
    "client.legacy.electing": {
        "Leader": "client.recipes.queueing:Leader",
        "Observing": "client.recipes.queueing:LeaderObserver",
    },
    "client.legacy.faces": {
        "SIGNAL_SECONDS": "client.runtime.sync:SIGNAL_CHECK_INTERVAL_SECONDS",
        "wait_for": "client.runtime.sync:wait_for",
        "Shared": "client.runtime.sync:ClientResource",
        "Asynchronous": "client.runtime.sync:Asynchronous",
        "Blocking": "client.runtime.sync:Blocking",
        "Method": "client.runtime.methods:DualMethod",
        "Done": "client.runtime.methods:AwaitableMethod",
        "both": "client.runtime.methods:coroutine_method",
        "calls": "client.runtime.methods:call_method",
        "drives": "client.runtime.methods:operation_method",
        "makes": "client.runtime.methods:factory_method",
        "tells": "client.runtime.streams:stream_method",
        "Telling": "client.runtime.streams:EventSource",
        "Stream": "client.runtime.streams:Stream",
        "Watch": "client.runtime.streams:Watch",
        "AsyncWatch": "client.runtime.streams:AsyncWatch",
    },
    "client.legacy.living": {
        "Keeping": "client.recipes.keepalive:BaseKeepAlive",
        "Kept": "client.recipes.keepalive:KeepAlive",
        "AsyncKept": "client.recipes.keepalive:AsyncKeepAlive",
        "Mirroring": "client.recipes.mirror:BaseMirror",
        "Mirror": "client.recipes.mirror:Mirror",
        "AsyncMirror": "client.recipes.mirror:AsyncMirror",
    },
    "client.legacy.space": {"Space": "client.key_api:KeyApi", "Lease": "client.key_api:Lease"},
    "client.model": {
        "raise_refusal": "client.model:raise_for_status",
        "refusal": "client.model:error_from_response",
    },
    "client.recipes.locks": {
        "Holding": "client.recipes.locks:BaseLock",
        "Standing": "client.recipes.locks:BaseElection",
    },
    "client.recipes.queueing": {
        "Place": "client.recipes.queueing:QueueEntry",
        "Observing": "client.recipes.queueing:LeaderObserver",
        "patiently": "client.recipes.queueing:retry_while_unavailable",
    },
    "client.transport.authorization": {"basic": "client.transport.authorization:basic_auth_header"},
    "client.transport.connections": {
        "Answer": "client.transport.connections:IncomingResponse",
        "Line": "client.transport.connections:Executor",
        "run": "legacy._client:run",
    },
    "client.transport.endpoints": {"checked": "client.transport.endpoints:normalize_endpoint"},
    "client.transport.exchange": {
        "ask": "client.transport.exchange:send_with_redirects",
        "Reading": "client.transport.exchange:BodyReader",
    },
    "client.v3.clients": {
        "LeasedSpace": "client.v3.clients:V3KeyApi",
        "Transacting": "client.v3.clients:BaseTxn",
    },
    "client.v3.keys": {
        "end_of": "client.v3.keys:prefix_range_end",
        "span": "client.v3.keys:key_range",
        "changed_at": "client.v3.keys:compare_mod_revision",
        "written": "client.v3.keys:put_operation",
    },
    "client.v3.messages": {
        "ask": "client.v3.messages:rpc_call",
        "read_answer": "client.v3.messages:read_response",
        "text": "client.v3.messages:to_base64",
        "Lines": "client.v3.messages:LineSplitter",
        "INVALID": "client.v3.messages:INVALID_ARGUMENT",
        "DENIED": "client.v3.messages:PERMISSION_DENIED",
        "NO_USERS": "client.v3.messages:AUTH_NOT_ENABLED",
    },
    "client.v3.watching": {"Watching": "client.v3.watching:Watcher"},
    "client.watching": {
        "Listening": "client.watching:BaseWatcher",
        "Watching": "client.watching:Watcher",
        "CHECK_SECONDS": "client.watching:LEADER_CHECK_INTERVAL_SECONDS",
    },
    "ctl.apis.v3.history": {"values_at": "legacy._past_values:values_through_client"},
    "ctl.commands.data.diff": {"read_state": "legacy._past_values:read_state"},
    "ctl.dump_format": {"read_document": "legacy.files:read_document"},
    "deploy.plan": {"Member": "deploy.plan:PlannedMember"},
    "dev.member": {"die_with": "legacy._system:die_with"},
    "dev.session": {"Session": "dev.session:DevSession"},
    "dial.dialing": {
        "run_blocking": "util.threads:run_blocking",
        "connect_blocking": "legacy._system:connect_blocking",
    },
    "httpapi.history_queries": {"values_at": "legacy._past_values:values_on_member"},
    "httpapi.scans": {"DOWNLOAD_BASE_SECONDS": "legacy.constants:DOWNLOAD_BASE_SECONDS"},
    "insight.endpoints": {"Insight": "monitoring.reports.endpoints:ReportEndpoints"},
    "kube.wire": {"TYPE_META": "legacy.constants:TYPE_META"},
    "monitoring.reports.endpoints": {"Insight": "monitoring.reports.endpoints:ReportEndpoints"},
    "net.fairness.scheduler": {
        "EXCLUSIVE": "legacy._demand:EXCLUSIVE",
        "Limits": "legacy._demand:Limits",
        "SHARED": "legacy._demand:SHARED",
    },
    "net.tls.contexts": {
        "ReloadingContext": "dial.reloading_context:ReloadingContext",
        "describe_error": "dial.errors:describe_error",
    },
    "peer.handshake": {"ACCEPTED": "legacy.constants:ACCEPTED"},
    "peer.outbound": {
        "CONNECT_TIMEOUT_SECONDS": "peer.dialer:CONNECT_TIMEOUT_SECONDS",
        "TCP_CONNECT_TIMEOUT_SECONDS": "peer.dialer:TCP_CONNECT_TIMEOUT_SECONDS",
        "TCP_USER_TIMEOUT_MS": "peer.connection:TCP_USER_TIMEOUT_MS",
    },
    "peer.transport": {"MAX_UNREAD_REPLY_BYTES": "legacy.constants:MAX_UNREAD_REPLY_BYTES"},
    "replica.loop": {
        "HOUSEKEEPING_INTERVAL_SECONDS": "replica.cycle.periodic:HOUSEKEEPING_INTERVAL_SECONDS",
        "LEADER_TICK_INTERVAL_SECONDS": "replica.cycle.periodic:LEADER_TICK_INTERVAL_SECONDS",
    },
    "resize.joining": {
        "SURVEY_TIMEOUT_SECONDS": "rejoin.detection:INSTALLATION_TIMEOUT_SECONDS",
        "check_no_other_cluster": "legacy.start_checks:check_no_other_cluster",
    },
    "server.backups": {
        "check_restored_members": "legacy.start_checks:check_restored_members",
        "CLEANUP_TIMEOUT_SECONDS": "backup.background.threads:CLEANUP_TIMEOUT_SECONDS",
        "WRITE_BATCH_BYTES": "legacy.constants:WRITE_BATCH_BYTES",
    },
    "server.fairness": {"DEMAND": "legacy._demand:DEMAND"},
    "server.process": {"raise_open_file_limit": "util.system:raise_open_file_limit"},
    "server.proxy.forwarding": {"WRITE_CHUNK_BYTES": "legacy.constants:WRITE_CHUNK_BYTES"},
    "server.proxy.main": {"IDLE_TIMEOUT_SECONDS": "dial.http.client:IDLE_TIMEOUT_SECONDS"},
    "server.starting": {"run_in_daemon_thread": "legacy.threads:run_in_daemon_thread"},
    "server.v2_on_v3": {"LocalV3Client": "legacy.gateway:LocalV3Client"},
    "standby.preconditions": {
        "sees_peer_ports": "legacy._standby:sees_peer_ports",
        "find_stop_urls": "legacy._standby:find_stop_urls",
    },
    "standby.probing": {"refuses_peers": "legacy._standby:refuses_peers"},
    "standby.session": {
        "Session": "standby.session:StandbySession",
        "MAX_WATCHED_BACKLOG": "legacy.constants:MAX_WATCHED_BACKLOG",
        "SMALL_STORE_BYTES": "standby.verification:MAX_HASHED_BYTES",
    },
    "standby.source": {"Connection": "standby.source:SourceConnection"},
    "standby.takeover": {"HASH_VALID_SECONDS": "legacy.constants:HASH_VALID_SECONDS"},
    "statemachine.mvcc.watch.watch_hub": {
        "GROUPED_WATCHERS_PER_SEND": "legacy.constants:GROUPED_WATCHERS_PER_SEND",
        "MAX_BUFFERED_BYTES": "statemachine.mvcc.watch.delivery:MAX_BUFFERED_BYTES",
        "MAX_BUFFERED_ROWS": "statemachine.mvcc.watch.delivery:MAX_BUFFERED_ROWS",
        "MAX_GROUP_BYTES": "legacy.constants:MAX_GROUP_BYTES",
        "WATCHERS_PER_SLICE": "statemachine.mvcc.watch.catch_up:WATCHERS_PER_SLICE",
    },
    "storage.errors": {"REPLACE_MEMBER_ADVICE": "legacy.constants:REPLACE_MEMBER_ADVICE"},
    "storage.files": {
        "mark_length": "legacy.files:mark_length",
        "mark_merged": "legacy.files:mark_merged",
        "AT_REST": "legacy.constants:AT_REST",
        "IN_USE": "legacy.constants:IN_USE",
    },
    "v2.on_v3.changes": {
        "WatchCompacted": "gateway.protocol:WatchCompacted",
        "first_change": "legacy.gateway:first_change",
        "open_watch": "legacy.gateway:open_watch",
    },
    "v3.mvcc.apply": {
        "empty_snapshot": "statemachine.mvcc.snapshot:empty_snapshot",
        "snapshot_revision": "statemachine.mvcc.snapshot:snapshot_revision",
        "with_revision": "statemachine.mvcc.snapshot:with_revision",
    },
    "v3.mvcc.auth_store": {"AUTH_READ_REQUESTS": "legacy.constants:AUTH_READ_REQUESTS"},
    "v3.mvcc.commands": {"lease_change": "legacy.mvcc:lease_change"},
    "v3.mvcc.errors": {"LEADER_CHANGED": "legacy.constants:LEADER_CHANGED"},
    "v3.mvcc.transactions": {
        "check_ranges": "statemachine.mvcc.log.old_limits:check_ranges",
        "check_values": "statemachine.mvcc.log.old_limits:check_values",
        "value_ranges": "statemachine.mvcc.log.old_limits:value_ranges",
        "check_branch": "legacy.mvcc:check_branch",
        "choose_branch": "legacy.mvcc:choose_branch",
        "compare_holds": "legacy.mvcc:compare_holds",
        "MAX_KEYS": "statemachine.mvcc.log.old_limits:MAX_KEYS",
        "MAX_VALUE_BYTES": "statemachine.mvcc.log.old_limits:MAX_VALUE_BYTES",
    },
    "v3.mvcc.validation": {
        "MAX_NESTED_OPERATIONS": "statemachine.mvcc.log.old_limits:MAX_OPERATIONS"
    },
    "v3.mvcc.watch_stream": {
        "MAX_WATCHER_MEMORY_BYTES": "legacy.constants:MAX_WATCHER_MEMORY_BYTES"
    },
    "v3.pb.protobuf": {"MAX_FIELDS": "statemachine.mvcc.log.old_limits:MAX_FIELDS"},
    "v3.rpc.calls": {"service_methods": "legacy.services:service_methods"},
    "v3.services.compaction": {"MAX_HELD_BACK_SECONDS": "legacy.constants:MAX_HELD_BACK_SECONDS"},
    "v3.services.health": {"health_methods": "legacy.services:health_methods"},
    "v3.services.interceptors": {"LEARNER_METHODS": "legacy.constants:LEARNER_METHODS"},
    "v3.services.maintenance": {
        "SNAPSHOT_STALL_TIMEOUT_SECONDS": "legacy.constants:SNAPSHOT_STALL_TIMEOUT_SECONDS"
    },
    "v3.services.member": {"MemberHost": "legacy.services:MemberHost"},
    "v3.services.range_stream": {"range_stream_methods": "legacy.services:range_stream_methods"},
    "v3.services.tokens": {"MAX_TOKENS_PER_USER": "legacy.constants:MAX_TOKENS_PER_USER"},
    "vard.session": {"Session": "vard.session:VardSession"},
}
"""The names that have left a module, by its released path, and where each of them is now."""

_WITHOUT_SOURCE: Final = "client.legacy"
"""This package and its modules consist only of their `OLD_NAMES`."""


class MovedModules(Loader):
    """A finder and loader for `sys.meta_path`.

    It must precede the standard finders. They would search the folder of a moved package, and
    execute its modules a second time under their old names.
    """

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith(_PREFIX):
            return None
        old_path = name.removeprefix(_PREFIX)
        if old_path in NEW_PATHS:
            return ModuleSpec(name, self, is_package=old_path in MOVED_PACKAGES)
        if old_path not in OLD_NAMES:
            return None
        if old_path.startswith(_WITHOUT_SOURCE):
            return ModuleSpec(name, self, is_package=old_path == _WITHOUT_SOURCE)
        spec = PathFinder.find_spec(name, path)
        if spec is not None and spec.loader is not None:
            spec.loader = _OldNamesLoader(spec.loader)
        return spec

    def create_module(self, spec: ModuleSpec) -> None:
        """Requests an empty module. The real one would have its `__spec__` overwritten."""

    def exec_module(self, module: ModuleType) -> None:
        """Replaces or fills the empty module. An import returns what `sys.modules` holds then."""
        old_path = module.__name__.removeprefix(_PREFIX)
        if old_path in MOVED_PACKAGES:
            _fill_package(module, old_path)
        elif old_path in NEW_PATHS:
            module = import_module(_PREFIX + NEW_PATHS[old_path])
        for name in OLD_NAMES.get(old_path, ()):
            setattr(module, name, _resolve(old_path, name))
        sys.modules[_PREFIX + old_path] = module


class _OldNamesLoader(Loader):
    """Loads a module that is still in use, and resolves its old names only when they are read.

    A `__getattr__` in the module's own source would make mypy accept every misspelt import.
    """

    def __init__(self, loader: Loader) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> object:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        vars(module)["__getattr__"] = partial(_missing_attribute, module)


def _missing_attribute(module: ModuleType, name: str) -> object:
    """Without an `__all__`, `import *` would leave the old names out."""
    path = module.__name__.removeprefix(_PREFIX)
    if name == "__all__":
        return [each for each in (*vars(module), *OLD_NAMES[path]) if not each.startswith("_")]
    return _resolve(path, name)


def _fill_package(package: ModuleType, old_path: str) -> None:
    for name, value in vars(import_module(_PREFIX + NEW_PATHS[old_path])).items():
        if f"{old_path}.{name}" not in NEW_PATHS:
            vars(package).setdefault(name, value)
    vars(package)["__getattr__"] = partial(_resolve, old_path)


def _resolve(old_path: str, name: str) -> object:
    if f"{old_path}.{name}" in NEW_PATHS:
        return import_module(f"{_PREFIX}{old_path}.{name}")
    if name not in OLD_NAMES.get(old_path, ()):
        raise AttributeError(f"module {_PREFIX + old_path!r} has no attribute {name!r}")
    new_path, _, new_name = OLD_NAMES[old_path][name].partition(":")
    return getattr(import_module(_PREFIX + new_path), new_name)
