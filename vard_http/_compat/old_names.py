"""Lists the names that have left a module. All paths are relative to `vard_http`."""

from typing import Final

OLD_NAMES: Final[dict[str, dict[str, str]]] = {
    "_apis.gateway.remote": {
        "WatchCompacted": "_apis.gateway.protocol:WatchCompacted",
        "first_change": "_compat.legacy.gateway:first_change",
        "open_watch": "_compat.legacy.gateway:open_watch",
    },
    "_apis.httpapi.aiohttp_io": {"ON_FRAME": "_compat.legacy.middlewares:ON_FRAME"},
    "_apis.httpapi.aiohttp_server": {
        "MAX_KEPT_HEAD_BYTES": "_member.net.http1_ordinary:MAX_HEAD_MEMORY_BYTES"
    },
    "_apis.httpapi.app": {
        "hide_errors": "_compat.legacy.middlewares:hide_errors",
        "check_host": "_compat.legacy.middlewares:check_host",
        "allow_origins": "_compat.legacy.middlewares:allow_origins",
        "check_route": "_compat.legacy.middlewares:check_route",
        "authorize": "_compat.legacy.middlewares:authorize",
    },
    "_apis.httpapi.history_queries": {
        "values_at": "_compat.legacy.past_values:values_on_member",
        "seconds_left": "_apis.httpapi.history_v2:seconds_left",
        "NANOSECONDS_PER_MILLISECOND": "_apis.httpapi.history_request:NANOSECONDS_PER_MILLISECOND",
        "VALUE_PREVIEW_BYTES": "_apis.httpapi.history_changes:VALUE_PREVIEW_BYTES",
        "MAX_CHANGES_PER_RESPONSE": "_apis.httpapi.history_changes:MAX_CHANGES_PER_RESPONSE",
        "MAX_VALUE_BYTES_PER_RESPONSE": (
            "_apis.httpapi.history_changes:MAX_VALUE_BYTES_PER_RESPONSE"
        ),
        "KeyState": "_apis.httpapi.history_changes:KeyState",
        "list_changes": "_apis.httpapi.history_changes:list_changes",
        "state_before": "_apis.httpapi.history_changes:state_before",
        "Scan": "_apis.httpapi.history_request:Scan",
        "Summary": "_apis.httpapi.history_request:Summary",
    },
    "_apis.v3.backend.backend": {"MemberHost": "_compat.legacy.services:MemberHost"},
    "_apis.v3.backend.compaction": {
        "MAX_HELD_BACK_SECONDS": "_compat.legacy.constants:MAX_HELD_BACK_SECONDS"
    },
    "_apis.v3.backend.tokens": {
        "MAX_TOKENS_PER_USER": "_compat.legacy.constants:MAX_TOKENS_PER_USER"
    },
    "_apis.v3.backend.write_errors": {
        "is_outcome_unknown": "_compat.legacy.services:is_outcome_unknown"
    },
    "_apis.v3.rpc.calls": {"service_methods": "_compat.legacy.services:service_methods"},
    "_apis.v3.services.health": {"health_methods": "_compat.legacy.services:health_methods"},
    "_apis.v3.services.locks": {
        "DEFAULT_LEASE_TTL_SECONDS": "_apis.v3.services.lock_queue:DEFAULT_LEASE_TTL_SECONDS"
    },
    "_apis.v3.services.interceptors": {
        "LEARNER_METHODS": "_compat.legacy.constants:LEARNER_METHODS"
    },
    "_apis.v3.services.maintenance": {
        "SNAPSHOT_STALL_TIMEOUT_SECONDS": "_compat.legacy.constants:SNAPSHOT_STALL_TIMEOUT_SECONDS"
    },
    "_apis.v3.services.range_stream": {
        "range_stream_methods": "_compat.legacy.services:range_stream_methods"
    },
    "_apis.vard.session": {"Session": "_apis.vard.session:VardSession"},
    "_apis.web.scans": {"DOWNLOAD_BASE_SECONDS": "_compat.legacy.constants:DOWNLOAD_BASE_SECONDS"},
    "_base.dial.dialing": {
        "run_blocking": "_base.util.threads:run_blocking",
        "connect_blocking": "_compat.legacy.system:connect_blocking",
    },
    "_base.kube.wire": {"TYPE_META": "_compat.legacy.constants:TYPE_META"},
    "_base.pb.protobuf": {"MAX_FIELDS": "_member.statemachine.mvcc.log.old_limits:MAX_FIELDS"},
    "_features.backup.background.threads": {"in_thread": "_base.util.threads:in_thread"},
    "_features.backup.background.verifier": {
        "Verdict": "_features.backup.background.verifier:Integrity"
    },
    "_features.backup.continuous.shipper": {
        "SURVEY_INTERVAL_SECONDS": "_features.backup.continuous.shipper:AUDIT_INTERVAL_SECONDS",
        "NotListed": "_features.backup.background.verifier:NotListed",
    },
    "_features.backup.download": {"back_up_member": "_compat.legacy.files:back_up_member"},
    "_features.backup.etcd.bbolt": {"DatabaseWriter": "_base.gocompat.bbolt:DatabaseWriter"},
    "_features.backup.etcd.database": {
        "is_importable_hash": "_compat.legacy.passwords:is_importable_hash",
        "remove_costly_hashes": "_compat.legacy.passwords:remove_costly_hashes",
        "skipped_passwords_note": "_compat.legacy.passwords:skipped_passwords_note",
    },
    "_features.backup.tree": {
        "pluralize": "_base.util.formatting:pluralize",
        "printable_path": "_base.util.formatting:printable_path",
        "summarize_paths": "_base.util.formatting:summarize_paths",
    },
    "_features.monitoring.diagnosis.rules": {
        "worst_level": "_features.monitoring.diagnosis.findings:worst_level",
        "findings_to_json": "_features.monitoring.diagnosis.findings:findings_to_json",
    },
    "_features.monitoring.reports.endpoints": {
        "Insight": "_features.monitoring.reports.endpoints:ReportEndpoints"
    },
    "_features.resize.joining": {
        "SURVEY_TIMEOUT_SECONDS": "_features.rejoin.detection:INSTALLATION_TIMEOUT_SECONDS",
        "check_no_other_cluster": "_compat.legacy.start_checks:check_no_other_cluster",
    },
    "_features.resize.service": {
        "ACKNOWLEDGEMENT_ELECTION_TIMEOUTS": (
            "_member.replica.cluster.acknowledgements:ELECTION_TIMEOUTS"
        ),
        "POLL_SECONDS": "_member.replica.cluster.quorum_check:POLL_SECONDS",
    },
    "_features.standby.liveness": {"Verdict": "_features.standby.liveness:LivenessFinding"},
    "_features.standby.preconditions": {
        "sees_peer_ports": "_compat.legacy.standby:sees_peer_ports",
        "find_stop_urls": "_compat.legacy.standby:find_stop_urls",
    },
    "_features.standby.probing": {"refuses_peers": "_compat.legacy.standby:refuses_peers"},
    "_features.standby.session": {
        "Session": "_features.standby.session:StandbySession",
        "MAX_WATCHED_BACKLOG": "_compat.legacy.constants:MAX_WATCHED_BACKLOG",
        "SMALL_STORE_BYTES": "_features.standby.verification:MAX_HASHED_BYTES",
    },
    "_features.standby.source": {"Connection": "_features.standby.source:SourceConnection"},
    "_features.standby.takeover": {
        "HASH_VALID_SECONDS": "_compat.legacy.constants:HASH_VALID_SECONDS"
    },
    "_member.net.fairness.scheduler": {
        "EXCLUSIVE": "_compat.legacy.demand:EXCLUSIVE",
        "Limits": "_compat.legacy.demand:Limits",
        "SHARED": "_compat.legacy.demand:SHARED",
    },
    "_member.net.tls.contexts": {
        "ReloadingContext": "_base.dial.reloading_context:ReloadingContext",
        "describe_error": "_base.dial.errors:describe_error",
    },
    "_member.net.tls.server": {"ACCEPT_RETRY_SECONDS": "_member.net.acceptor:RETRY_SECONDS"},
    "_member.peer.handshake": {
        "ACCEPTED": "_compat.legacy.constants:ACCEPTED",
        "HistoryClaim": "raft.incarnation:IncarnationClaim",
    },
    "_member.peer.outbound": {
        "CONNECT_TIMEOUT_SECONDS": "_member.peer.dialer:CONNECT_TIMEOUT_SECONDS",
        "TCP_CONNECT_TIMEOUT_SECONDS": "_member.peer.dialer:TCP_CONNECT_TIMEOUT_SECONDS",
        "TCP_USER_TIMEOUT_MS": "_member.peer.connection:TCP_USER_TIMEOUT_MS",
    },
    "_member.peer.stream": {"IDLE_SECONDS": "_compat.legacy.constants:IDLE_SECONDS"},
    "_member.peer.transport": {
        "MAX_UNREAD_REPLY_BYTES": "_compat.legacy.constants:MAX_UNREAD_REPLY_BYTES"
    },
    "_member.replica.cluster.incarnation": {
        "HistoryGuard": "_member.replica.cluster.incarnation:IncarnationGuard"
    },
    "_member.replica.cluster.membership": {
        "IsConnected": "_compat.legacy.membership:IsConnected",
        "check_add": "_compat.legacy.membership:check_add",
        "check_remove": "_compat.legacy.membership:check_remove",
    },
    "_member.replica.cluster.reconfiguration": {
        "HEALTH_INTERVAL_SECONDS": "_compat.legacy.membership:HEALTH_INTERVAL_SECONDS"
    },
    "_member.replica.cycle.loop": {
        "STALL_THRESHOLD_SECONDS": "_compat.legacy.constants:STALL_THRESHOLD_SECONDS",
        "HOUSEKEEPING_INTERVAL_SECONDS": (
            "_member.replica.cycle.periodic:HOUSEKEEPING_INTERVAL_SECONDS"
        ),
        "LEADER_TICK_INTERVAL_SECONDS": (
            "_member.replica.cycle.periodic:LEADER_TICK_INTERVAL_SECONDS"
        ),
    },
    "_member.replica.errors": {"OtherHistory": "_member.replica.errors:OtherIncarnation"},
    "_member.statemachine.incarnation": {
        "HistoryIdApplier": "_member.statemachine.incarnation:IncarnationApplier"
    },
    "_member.statemachine.key_history": {
        "HistoryApplier": "_member.statemachine.key_history:KeyHistoryApplier"
    },
    "_member.statemachine.mvcc.auth.auth_store": {
        "AUTH_READ_REQUESTS": "_compat.legacy.constants:AUTH_READ_REQUESTS"
    },
    "_member.statemachine.mvcc.errors": {
        "LEADER_CHANGED": "_compat.legacy.constants:LEADER_CHANGED"
    },
    "_member.statemachine.mvcc.log.apply": {
        "empty_snapshot": "_member.statemachine.mvcc.snapshot:empty_snapshot",
        "snapshot_revision": "_member.statemachine.mvcc.snapshot:snapshot_revision",
        "with_revision": "_member.statemachine.mvcc.snapshot:with_revision",
    },
    "_member.statemachine.mvcc.log.commands": {"lease_change": "_compat.legacy.mvcc:lease_change"},
    "_member.statemachine.mvcc.transactions": {
        "check_ranges": "_member.statemachine.mvcc.log.old_limits:check_ranges",
        "check_values": "_member.statemachine.mvcc.log.old_limits:check_values",
        "value_ranges": "_member.statemachine.mvcc.log.old_limits:value_ranges",
        "check_branch": "_compat.legacy.mvcc:check_branch",
        "choose_branch": "_compat.legacy.mvcc:choose_branch",
        "compare_holds": "_compat.legacy.mvcc:compare_holds",
        "MAX_KEYS": "_member.statemachine.mvcc.log.old_limits:MAX_KEYS",
        "MAX_VALUE_BYTES": "_member.statemachine.mvcc.log.old_limits:MAX_VALUE_BYTES",
    },
    "_member.statemachine.mvcc.validation": {
        "MAX_NESTED_OPERATIONS": "_member.statemachine.mvcc.log.old_limits:MAX_OPERATIONS"
    },
    "_member.statemachine.mvcc.watch.watch_hub": {
        "GROUPED_WATCHERS_PER_SEND": "_compat.legacy.constants:GROUPED_WATCHERS_PER_SEND",
        "MAX_BUFFERED_BYTES": "_member.statemachine.mvcc.watch.delivery:MAX_BUFFERED_BYTES",
        "MAX_BUFFERED_ROWS": "_member.statemachine.mvcc.watch.delivery:MAX_BUFFERED_ROWS",
        "MAX_GROUP_BYTES": "_compat.legacy.constants:MAX_GROUP_BYTES",
        "WATCHERS_PER_SLICE": "_member.statemachine.mvcc.watch.catch_up:WATCHERS_PER_SLICE",
    },
    "_member.statemachine.mvcc.watch.watch_stream": {
        "MAX_WATCHER_MEMORY_BYTES": "_compat.legacy.constants:MAX_WATCHER_MEMORY_BYTES"
    },
    "_member.storage.errors": {
        "REPLACE_MEMBER_ADVICE": "_compat.legacy.constants:REPLACE_MEMBER_ADVICE"
    },
    "_member.storage.files": {
        "mark_length": "_compat.legacy.files:mark_length",
        "mark_merged": "_compat.legacy.files:mark_merged",
        "AT_REST": "_compat.legacy.constants:AT_REST",
        "IN_USE": "_compat.legacy.constants:IN_USE",
    },
    "_member.storage.notes": {"Verdict": "_member.storage.notes:OutdatedNote"},
    "_programs.ctl.apis.dump_format": {"read_document": "_compat.legacy.files:read_document"},
    "_programs.ctl.apis.v3.history": {
        "values_at": "_compat.legacy.past_values:values_through_client"
    },
    "_programs.ctl.commands.data.diff": {"read_state": "_compat.legacy.past_values:read_state"},
    "_programs.deploy.plan": {"Member": "_programs.deploy.plan:PlannedMember"},
    "_programs.dev.member": {"die_with": "_compat.legacy.system:die_with"},
    "_programs.dev.session": {"Session": "_programs.dev.session:DevSession"},
    "_server.backups": {
        "check_restored_members": "_compat.legacy.start_checks:check_restored_members",
        "CLEANUP_TIMEOUT_SECONDS": "_features.backup.background.threads:CLEANUP_TIMEOUT_SECONDS",
        "WRITE_BATCH_BYTES": "_compat.legacy.constants:WRITE_BATCH_BYTES",
    },
    "_server.fairness": {"DEMAND": "_compat.legacy.demand:DEMAND"},
    "_server.ports": {"grpc_only_urls": "_compat.legacy.services:grpc_only_urls"},
    "_server.process": {"raise_open_file_limit": "_base.util.system:raise_open_file_limit"},
    "_server.proxy.forwarding": {"WRITE_CHUNK_BYTES": "_compat.legacy.constants:WRITE_CHUNK_BYTES"},
    "_server.proxy.main": {"IDLE_TIMEOUT_SECONDS": "_base.dial.http.client:IDLE_TIMEOUT_SECONDS"},
    "_server.starting": {"run_in_daemon_thread": "_compat.legacy.threads:run_in_daemon_thread"},
    "_server.v2_on_v3": {"LocalV3Client": "_compat.legacy.gateway:LocalV3Client"},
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
        "Tls": "_base.dial.tls:Tls",
        "Path": "_base.dial.tls:Path",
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
        "run": "_compat.legacy.client:run",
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
        "read_range": "client.v3._paging:read_range",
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
    # Its modules have left it, and remain its attributes.
    "httpapi": {},
    "raft.incarnation": {
        "History": "raft.incarnation:Incarnation",
        "HistoryClaim": "raft.incarnation:IncarnationClaim",
    },
}
"""Maps the present path of a module to the names that have left it, and to where each is now."""

OLD_EXPORTS: Final = {
    "client": (
        "accounts",
        "asking",
        "authorization",
        "base",
        "cluster",
        "compat",
        "connections",
        "dialing",
        "endpoints",
        "errors",
        "exchange",
        "faces",
        "hostnames",
        "keepalive",
        "key_api",
        "keys",
        "legacy",
        "living",
        "locks",
        "methods",
        "mirror",
        "model",
        "operations",
        "pem",
        "queueing",
        "recipes",
        "requests",
        "runtime",
        "sockets",
        "space",
        "streams",
        "sync",
        "tls",
        "tls_context",
        "transport",
        "watching",
    ),
    "client.v3": ("clients", "keys", "leases", "maintenance", "messages", "watching"),
    "raft": (
        "configuration",
        "core",
        "dispatch",
        "election",
        "log",
        "membership",
        "messages",
        "progress",
        "read_index",
        "read_queue",
        "replication",
        "snapshots",
        "state",
    ),
}
"""The submodules that `import *` provided before these packages had an `__all__`."""
