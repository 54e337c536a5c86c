"""The separate checks of a start in 0.9.0, in terms of `decide_start`."""

from dataclasses import replace

from vard_http._base.config import Config
from vard_http._features.rejoin.detection import INSTALLATION_TIMEOUT_SECONDS
from vard_http._features.rejoin.messages import exit_error
from vard_http._features.rejoin.reading import read_data, read_flags
from vard_http._features.rejoin.report import Query, Reports
from vard_http._features.rejoin.start import decide_start
from vard_http._features.rejoin.start.outcomes import Cause, Exit
from vard_http._features.rejoin.survey import survey
from vard_http._member.replica import ServerReplica
from vard_http._member.replica.cluster.join import SslContextFactory
from vard_http._member.storage.notes import Notes


def check_restored_members(replica: ServerReplica, config: Config) -> None:
    """Raises StartError if data that was restored for one member is started as one of many."""
    _raise_for(Cause.RESTORED_ALONE, replica, config, {})


async def check_no_other_cluster(
    replica: ServerReplica, config: Config, make_context: SslContextFactory
) -> None:
    """Raises OtherIncarnation if the only leader in --initial-cluster is of another incarnation."""
    others = [urls for name, urls in config.initial_cluster.items() if name != config.name]
    reports = await survey(others, Query(), INSTALLATION_TIMEOUT_SECONDS, make_context)
    _raise_for(Cause.OTHER_HISTORY, replica, config, reports)


def _raise_for(cause: Cause, replica: ServerReplica, config: Config, reports: Reports) -> None:
    local = read_data(replica, Notes(), reports)
    flags = replace(read_flags(config), auto_resize=True)
    outcome = decide_start(local, flags, reports)
    if isinstance(outcome, Exit) and outcome.cause is cause:
        raise exit_error(outcome, local, flags, reports)
