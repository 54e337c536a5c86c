"""Builds the parts that a member adds to its replica and its two APIs, each as a Feature."""

from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from vard_http._api.common.route_table import Route
from vard_http._api.http.metrics import (
    certificate_metrics,
    peer_certificate_metrics,
    server_certificate_metrics,
)
from vard_http._api.http.peers import PostHandler
from vard_http._api.http.service import Service
from vard_http._api.v3.assembly import V3Api
from vard_http._api.v3.integrity.hash_check import HashCheck, Triggers
from vard_http._api.v3.integrity.peer_hashes import PATH as HASH_PATH
from vard_http._api.v3.integrity.peer_hashes import PeerHashes
from vard_http._api.v3.leases.lease_forwarding import PATH as LEASES_PATH
from vard_http._backup.continuous.service import ContinuousBackup
from vard_http._config import Config
from vard_http._history.erasure import HistoryEraser
from vard_http._listener.fairness.scheduler import FairScheduler
from vard_http._listener.fairness.shares import SharePolicy
from vard_http._listener.tls import TlsContexts
from vard_http._listener.tls.self_test import SelfTest
from vard_http._monitoring.reports.endpoints import ReportEndpoints
from vard_http._monitoring.reports.membership import MembershipReport
from vard_http._monitoring.reports.peers import PATH as REPORTS_PATH
from vard_http._monitoring.reports.peers import PartCollector
from vard_http._monitoring.reports.settings import settings_metrics
from vard_http._monitoring.reports.statistics import ApiStatistics
from vard_http._rejoin.detection import LossDetector
from vard_http._rejoin.report import PATH as REJOIN_PATH
from vard_http._rejoin.supervisor import Supervisor
from vard_http._replica import ServerReplica
from vard_http._replica.cluster.introduction import introduce_members
from vard_http._replica.maintenance.commit_recording import keep_commit_recorded
from vard_http._replica.maintenance.free_space import keep_file_small
from vard_http._replica.maintenance.indexing import keep_index_stored
from vard_http._replica.maintenance.log_gap import close_log_gap
from vard_http._replica.maintenance.scrub import scrub
from vard_http._resize.messages import RESIZE
from vard_http._resize.service import ResizeService
from vard_http._server.after_etcd import AfterEtcd
from vard_http._server.backups import make_backups
from vard_http._server.fairness import SYNC_TIME, ClusterFairness, share_metrics
from vard_http._server.routes import member_routes, standby_route
from vard_http._server.stalls import StallMonitor
from vard_http._standby.member_settings import SETTINGS as STANDBY_SETTINGS
from vard_http._standby.messages import PATH as STANDBY_PATH
from vard_http._standby.service import StandbyService
from vard_http._standby.startup import (
    once_seeded,
)
from vard_http._storage.etcd_origin import read_origin
from vard_http._ui import WebUi
from vard_http._ui.peer_relay import PATH as UI_RELAY_PATH
from vard_http._ui.peer_relay import PeerRelay
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

BackgroundJob = Callable[[], Coroutine[Any, Any, object]]


@dataclass(frozen=True, kw_only=True)
class Feature:
    routes: Sequence[Route] = ()
    peer_methods: Mapping[bytes, PostHandler] = field(default_factory=dict)
    metrics: Sequence[Callable[[], Iterable[Metric]]] = ()
    jobs: Sequence[BackgroundJob] = ()
    """These start with Raft, before the member serves clients, and are cancelled when it stops."""
    last_jobs: Sequence[BackgroundJob] = ()
    """These run at a stop, after the clients' connections are closed and before Raft ends."""
    on_stop: Sequence[Callable[[], object]] = ()


def v3_api(v3: V3Api) -> Feature:
    return Feature(peer_methods={LEASES_PATH: v3.handle_lease_queries}, metrics=[v3.metrics])


def fairness(replica: ServerReplica, scheduler: FairScheduler, *, enabled: bool = True) -> Feature:
    """Returns the feature that shares the cluster fairly among its clients.

    Even if it is not `enabled`, the other members may ask about this one's disk.
    """
    if enabled:
        scheduler.timeout_seconds = replica.settings.request_timeout
        scheduler.enable()
    cluster = ClusterFairness(replica, scheduler)
    return Feature(
        peer_methods={SYNC_TIME.path: cluster.handle},
        metrics=[cluster.metrics],
        jobs=[cluster.run],
        on_stop=[scheduler.close],
    )


def client_shares(shares: SharePolicy) -> Feature:
    return Feature(metrics=[partial(share_metrics, shares)])


def storage_maintenance(replica: ServerReplica, eraser: HistoryEraser) -> Feature:
    if bump := replica.machine.bump:
        # 0.13 cannot replay that entry, but starts on a snapshot that covers it.
        bump.on_apply = replica.disk.request_snapshot
    jobs = (close_log_gap, keep_commit_recorded, keep_file_small, keep_index_stored, scrub)
    return Feature(jobs=[eraser.run, *(partial(job, replica) for job in jobs)])


def hash_check(replica: ServerReplica, config: Config) -> Feature:
    hashes = PeerHashes(replica)
    triggers = Triggers(
        after_start=config.initial_corrupt_check,
        after_compaction=config.compact_hash_check_enabled,
        compaction_rest_seconds=config.compact_hash_check_time / NANOSECONDS_PER_SECOND,
        period_seconds=config.corrupt_check_time / NANOSECONDS_PER_SECOND,
    )
    check = HashCheck(replica, hashes.query, triggers)
    return Feature(
        peer_methods={HASH_PATH: hashes.handle}, metrics=[check.metrics], jobs=[check.run]
    )


def certificate_expiry(client_tls: TlsContexts, peer_tls: TlsContexts) -> Feature:
    return Feature(
        metrics=[
            partial(certificate_metrics, client_tls, peer_tls),
            partial(server_certificate_metrics, client_tls),
        ],
        jobs=[client_tls.watch_expiry, peer_tls.watch_expiry],
    )


def peer_certificate_test(replica: ServerReplica, peer_tls: TlsContexts) -> Feature:
    return Feature(metrics=[partial(peer_certificate_metrics, replica, SelfTest(peer_tls))])


def membership_report(replica: ServerReplica, config: Config) -> Feature:
    report = MembershipReport(replica, config)
    return Feature(metrics=[report.metrics], jobs=report.jobs)


def settings_report(config: Config) -> Feature:
    return Feature(metrics=[partial(settings_metrics, config)])


def stall_detection() -> Feature:
    stalls = StallMonitor()
    return Feature(metrics=[stalls.metrics], jobs=[stalls.watch])


def backups(replica: ServerReplica, config: Config, standby: StandbyService) -> Feature:
    if not config.backup_dir:
        return Feature()
    writer = make_backups(replica, config, standby.copied_until_ns)
    return Feature(
        metrics=[writer.metrics],
        jobs=[partial(once_seeded, replica, writer.run)],
        last_jobs=[writer.finish] if isinstance(writer, ContinuousBackup) else [],
    )


def rejoin(
    replica: ServerReplica, config: Config, peer_tls: TlsContexts, detector: LossDetector
) -> Feature:
    make_context = peer_tls.client_context
    supervisor = Supervisor(
        replica,
        replica.raft,
        replaces_members=config.auto_rejoin,
        make_context=make_context,
        has_force_flag=config.force_new_cluster,
        origin=read_origin(Path(config.data_dir)),
    )
    initial = config.initial_cluster
    urls = [url for name in initial if name != config.name for url in initial[name]]

    async def establish_incarnation() -> None:
        await replica.incarnation_guard.establish()
        detector.note_incarnation()

    return Feature(
        peer_methods={REJOIN_PATH: supervisor.handle},
        metrics=[supervisor.metrics],
        jobs=[
            partial(introduce_members, replica, urls, make_context),
            establish_incarnation,
            supervisor.run,
            detector.run,
        ],
    )


def after_etcd(after: AfterEtcd) -> Feature:
    if not after.origin:
        return Feature()
    return Feature(jobs=[after.warn_of_closed_apis, after.move_files])


def resize(replica: ServerReplica, config: Config) -> Feature:
    if not config.auto_resize:
        return Feature()
    return Feature(peer_methods={RESIZE.path: ResizeService(replica, replica.raft).handle})


def standby(service: StandbyService) -> Feature:
    return Feature(
        routes=[standby_route(service)],
        peer_methods={
            STANDBY_PATH.encode(): service.handle_peer,
            STANDBY_SETTINGS.path: service.handle_settings,
        },
        metrics=[service.metrics],
        jobs=[service.run],
    )


def http_api(
    service: Service, config: Config, v3: V3Api, eraser: HistoryEraser, client_tls: TlsContexts
) -> Feature:
    """Returns the feature that serves the member's HTTP routes.

    It has the reports and the web UI too, because the UI repeats the routes of the others.
    """
    statistics = ApiStatistics(service, v3.counters, v3.quota_bytes)
    service.v3_fit = v3.fit
    collector = PartCollector(service)
    peer_methods = {REPORTS_PATH: collector.handle}
    ui = None
    if config.enable_ui:
        relay = PeerRelay(service)
        peer_methods[UI_RELAY_PATH] = relay.handle
        ui = WebUi(service, client_tls, statistics, relay)
        ui.sampler.start(service)
    reports = ReportEndpoints(service, collector, v3.quota_bytes, v3.lease_forwarder)
    return Feature(
        routes=[*member_routes(service, v3, eraser, reports, ui)],
        peer_methods=peer_methods,
        metrics=[statistics.metrics],
        jobs=[statistics.run, service.accounting.run],
        on_stop=[] if ui is None else [ui.sampler.stop],
    )
