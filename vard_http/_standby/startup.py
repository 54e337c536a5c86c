"""What --standby-of and --takeover-client-urls change about the start and the ports of a member."""

import asyncio
import ipaddress
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from vard_http._config import Config
from vard_http._config.setting import verification_error
from vard_http._config.urls import UNIX_SCHEMES, address_of, scheme_of
from vard_http._dial.tls import Tls
from vard_http._gocompat.host_port import split_host_port
from vard_http._listener import bind
from vard_http._replica import ServerReplica, StartError
from vard_http._standby.service import StandbyService, has_own_data
from vard_http._util.logger import Logger

log = Logger("standby")

POLL_SECONDS: Final = 0.02


def check_standby_settings(config: Config) -> None:
    """Raises ConfigError now for what would otherwise fail when the source has been stopped."""
    files = (config.standby_cacert or None, config.standby_cert or None, config.standby_key or None)
    try:
        if any(files):
            Tls(*files).context()
    except (OSError, ValueError) as error:
        raise verification_error(f"--standby-cacert, -cert or -key: {error}") from None
    for url in filter(_host_of, config.takeover_client_urls):
        try:
            # The source may still have the port, so this tries the address with any other.
            for bound in bind([f"{url.rpartition(':')[0]}:0"]):
                bound.socket.close()
        except OSError as error:
            raise verification_error(f"--takeover-client-urls {url}: {error}") from None


def check_may_follow(replica: ServerReplica) -> None:
    """Raises StartError if --standby-of was given to a cluster that has data of its own."""
    if replica.is_standby and has_own_data(replica):
        raise StartError(
            "--standby-of needs a new cluster, but this one has data of its own, which is"
            " unchanged: remove the flag, or give all members empty data directories"
        )


async def once_seeded(replica: ServerReplica, job: Callable[[], Awaitable[None]]) -> None:
    """Delays a backup job, because backups of an empty standby would replace good ones."""
    while replica.is_standby and not ((state := replica.mvcc.standby) and state.is_seeded):  # noqa: ASYNC110
        await asyncio.sleep(POLL_SECONDS)
    await job()


async def serve_once_promoted(
    replica: ServerReplica,
    standby: StandbyService,
    urls: Sequence[str],
    listen: Callable[[], Awaitable[None]],
) -> None:
    """Waits for the promotion, and then serves and advertises --takeover-client-urls.

    `listen` is repeated while it raises OSError: the ports may not be free yet.
    """
    while replica.is_standby:  # noqa: ASYNC110
        await asyncio.sleep(POLL_SECONDS)
    while True:
        try:
            await listen()
            break
        except OSError as error:
            if not standby.own_problem:
                log.error("cannot listen on --takeover-client-urls; retrying", cause=str(error))
            standby.own_problem = f"--takeover-client-urls: {error}"
            await asyncio.sleep(POLL_SECONDS)
    standby.own_problem = ""
    log.info(f"serving client requests on {','.join(urls)}")
    replica.presence.advertise(_advertised(urls))


def _advertised(urls: Sequence[str]) -> list[str]:
    """Returns those of `urls` that are worth advertising.

    Leaves out wildcards, and loopback addresses beside others: no other machine can use them.
    """
    specific = [url for url in urls if _host_of(url) not in ("0.0.0.0", "::")]
    return [url for url in specific if not _is_loopback(_host_of(url))] or specific


def _host_of(url: str) -> str:
    return "" if scheme_of(url) in UNIX_SCHEMES else split_host_port(address_of(url))[0]


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
