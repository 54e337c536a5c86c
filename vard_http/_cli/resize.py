"""`vard-http resize`, which removes members before their processes are stopped for good."""

import asyncio
import os
from collections.abc import Sequence
from typing import Final

import click

from vard_http._backup.status import print_status
from vard_http._command_line.json_output import json_option
from vard_http._command_line.seconds import Seconds
from vard_http._command_line.spellings import connection_option
from vard_http._config.urls import parse_urls
from vard_http._dial.tls import Tls
from vard_http._resize.broadcast import broadcast
from vard_http._resize.decision import objection, unconfirmed
from vard_http._resize.messages import Query, Remove, Reply, from_leader
from vard_http._resize.readiness import pod_exists, ready_pods
from vard_http._resize.rollout import Rollout, advice, refusal

RETRY_SECONDS: Final = 0.5

_STEPS: Final = (
    "Do not stop any member. 1. Keep the previous number of members (with Helm, replicaCount), or"
    " go back to it. 2. Repair those that have to stay, until all are ready. 3. Try again."
)

_AFTER_ROLLBACK: Final = (
    "If this was a rollback, Helm now rejects upgrades as 'in progress'. To end that, roll back to"
    " the revision that `helm history` shows as deployed."
)


def _peer_url(text: str) -> str:
    (url,) = parse_urls([text], ("http", "https"))
    return url


@click.command("resize")
@click.option(
    "--keep",
    type=_peer_url,
    multiple=True,
    required=True,
    metavar="URL",
    help="Peer URL of a member that stays or joins. Repeat it for each.",
)
@click.option(
    "--remove",
    type=_peer_url,
    multiple=True,
    metavar="URL",
    help="Peer URL, exactly as in the member list, at which no member may remain. Repeatable.",
)
@click.option(
    "--trust-urls",
    is_flag=True,
    help="For generated URLs: accept further members, and a cluster that is down.",
)
@connection_option("cacert", "cacert", metavar="FILE", help="The peers' CA.")
@connection_option("cert", "cert", metavar="FILE", help="A peer certificate.")
@connection_option("key", "key", metavar="FILE", help="Its key.")
@click.option(
    "--wait",
    type=Seconds(click.IntRange(min=0)),
    default=60,
    metavar="SECONDS",
    help="Give up after this long (default: 60).",
)
@json_option
def resize(
    *,
    keep: Sequence[str],
    remove: Sequence[str],
    trust_urls: bool,
    cacert: str | None,
    cert: str | None,
    key: str | None,
    wait: int,
) -> None:
    """Remove members from a cluster that runs with --auto-resize, one at a time.

    The exit status is 0 once their processes may be stopped. The Helm chart runs this before each
    upgrade and rollback.
    """
    if both := set(keep) & set(remove):
        raise click.UsageError(f"{min(both)} is in both --keep and --remove")
    tls = Tls(cacert, cert, key)
    leaving = frozenset(remove)
    rollout = Rollout.from_variables(os.environ)
    failure = None
    if reason := asyncio.run(_shrink(keep, leaving, tls, wait, trust_urls=trust_urls)):
        failure = f"the cluster cannot shrink safely: {reason!r}. {_STEPS}"
    elif rollout and (reason := asyncio.run(_check_rollout(rollout, keep, leaving, tls, wait))):
        failure = f"the pods cannot be replaced safely: {reason}."
    if rollout and (failure or not _deletes_pods(rollout, keep, remove)):
        # Helm will delete no pod. An exclusion would keep one from joining, also at a later growth
        # if a member is down then and does not learn of it.
        asyncio.run(broadcast([*keep, *remove], Query(Remove(frozenset())), tls.context))
    if failure:
        raise click.ClickException(f"{failure} {_AFTER_ROLLBACK}" if rollout else failure)
    print_status("no member has to be removed any more")


def _deletes_pods(rollout: Rollout, keep: Sequence[str], remove: Sequence[str]) -> bool:
    return rollout.previous_size > len(keep) or any(asyncio.run(pod_exists(url)) for url in remove)


async def _shrink(
    keep: Sequence[str], leaving: frozenset[str], tls: Tls, seconds: int, *, trust_urls: bool
) -> str | None:
    """Returns the objection that remains after `seconds`, if any."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    query = Query(Remove(leaving, None if trust_urls else frozenset(keep)))
    last_reason = None
    while True:
        replies = await broadcast([*keep, *sorted(leaving)], query, tls.context)
        reason = objection(replies, leaving)
        if reason is None and not trust_urls:
            reason = unconfirmed(replies, set(keep))
        if reason is None or loop.time() >= deadline:
            return reason
        if reason != last_reason:
            print_status(f"waiting: {reason}")
        last_reason = reason
        await asyncio.sleep(RETRY_SECONDS)


async def _check_rollout(
    rollout: Rollout, keep: Sequence[str], leaving: frozenset[str], tls: Tls, seconds: int
) -> str | None:
    """Returns the refusal that remains after `seconds`, if any."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    while True:
        ready = await ready_pods(keep)
        replies = await broadcast([*keep, *sorted(leaving)], Query(Remove(leaving)), tls.context)
        if not ready and from_leader(replies):  # A quorum exists, so the probes may be blocked.
            ready = {url for url in keep if isinstance(replies[url], Reply)}
        reason = refusal(rollout, keep, ready, replies)
        if reason is None and (text := advice(rollout, ready)):
            print_status(text)
        if reason is None or loop.time() >= deadline:
            return reason
        await asyncio.sleep(RETRY_SECONDS)
