"""Answers "has that cluster stopped?" for every action: one survey, and one pure verdict.

| action | needs |
| --- | --- |
| abort a drained takeover, undo a hand-back | `Liveness.SERVING` |
| advise to start the source during an abort | `WITHOUT_QUORUM` |
| promote by force or with --source-isolated, finish a hand-back | `NOT_RESPONDING` |
| promote otherwise | `Liveness.STOPPED`, or `Liveness.STOPPING` for long enough |
"""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final, NamedTuple

from vard_http._standby.local import LocalCopy
from vard_http._standby.messages import SHUTTING_DOWN
from vard_http._standby.probing import (
    Port,
    Probe,
    peer_urls_of,
    probe,
    probe_port,
    responds_to_peers,
    serves,
)
from vard_http._standby.source import Source
from vard_http._standby.tasks import all_of, first_of


class Liveness(Enum):
    SERVING = auto()
    """It has completed a linearizable read."""
    RESPONDING = auto()
    """A member responds, and may have a quorum."""
    MINORITY_RESPONDING = auto()
    """A member responds, but at least half have closed their ports."""
    UNKNOWN = auto()
    """No member responds, but a majority may only be cut off."""
    MINORITY_UNKNOWN = auto()
    """No member responds, and at least half have closed their ports."""
    STOPPING = auto()
    """All have closed their client ports, but may still serve their open streams."""
    STOPPED = auto()


_CLOSED: Final = frozenset((Liveness.MINORITY_UNKNOWN, Liveness.STOPPING, Liveness.STOPPED))
WITHOUT_QUORUM: Final = _CLOSED | {Liveness.MINORITY_RESPONDING}
NOT_RESPONDING: Final = _CLOSED | {Liveness.UNKNOWN}


class LivenessFinding(NamedTuple):
    liveness: Liveness
    reason: str = ""
    """Says why the cluster does not count as stopped."""


@dataclass(kw_only=True)
class Evidence:
    own_ports: Sequence[Probe] = ()
    """These are the members' own ports, where a refusal shows a stop."""
    responding_urls: Sequence[str] = ()
    has_quorum: bool = False
    peer_ports: Mapping[str, Port] = field(default_factory=dict)
    sees_peer_ports: bool = False


def judge(evidence: Evidence) -> LivenessFinding:
    unclosed = [own_port for own_port in evidence.own_ports if not own_port.refuses]
    is_minority = bool(evidence.own_ports) and 2 * len(unclosed) <= len(evidence.own_ports)
    if evidence.responding_urls:
        reason = f"the source still serves at {evidence.responding_urls[0]}"
        if evidence.has_quorum:
            return LivenessFinding(Liveness.SERVING, reason)
        return LivenessFinding(
            Liveness.MINORITY_RESPONDING if is_minority else Liveness.RESPONDING, reason
        )
    if not evidence.own_ports:
        return LivenessFinding(Liveness.UNKNOWN, "no member's own port is known")
    if unclosed:
        reason = (
            f"{unclosed[0].url} may still serve other clients ({unclosed[0].error}); if it is"
            " certain that it does not, give --source-isolated"
        )
        return LivenessFinding(
            Liveness.MINORITY_UNKNOWN if is_minority else Liveness.UNKNOWN, reason
        )
    for url, port in evidence.peer_ports.items():
        if port is Port.OPEN:
            return LivenessFinding(Liveness.MINORITY_UNKNOWN, f"the source still runs at {url}")
    if evidence.sees_peer_ports and Port.SILENT not in evidence.peer_ports.values():
        return LivenessFinding(Liveness.STOPPED)
    return LivenessFinding(Liveness.STOPPING, SHUTTING_DOWN)


async def survey(
    local: LocalCopy, source: Source, *, known_urls_only: bool = False
) -> LivenessFinding:
    """Probes the source's client and peer ports, and returns whether it has stopped.

    `known_urls_only` skips the URLs that were silent before the fence: each costs a timeout.
    """
    state = local.state
    own_urls = state.stop_urls or state.fence_urls
    advertised = (url for member in state.source_members for url in member.client_urls)
    others = (state.live_urls or source.urls) if known_urls_only else (*source.urls, *advertised)
    evidence = await _probe_clients(local, source, own_urls, others)
    if not evidence.responding_urls:
        urls = peer_urls_of(source, state.source_members, local.peer_urls)
        ports = dict(zip(urls, await all_of(map(probe_port, urls)), strict=True))
        evidence.peer_ports = ports
        evidence.sees_peer_ports = state.sees_peer_ports
        evidence.responding_urls = [
            url for url in urls if ports[url] is Port.OPEN and await responds_to_peers(source, url)
        ]
    return judge(evidence)


async def _probe_clients(
    local: LocalCopy, source: Source, own_urls: Collection[str], others: Sequence[str]
) -> Evidence:
    """Probes the client URLs, and returns what they show.

    Ends as soon as a member serves, so that a silent one does not delay an abort.
    """
    source_id = local.state.source_id
    own_ports = []
    responding_urls = []
    has_quorum = asyncio.Event()

    async def ask(url: str) -> None:
        found = await probe(source, url)
        if url in own_urls:
            own_ports.append(found)
        # A load balancer may lead here by now. An advertised "localhost" may be anything.
        is_named = url in source.urls or found.cluster_id in (0, source_id)
        if found.responds and is_named and found.cluster_id != local.replica.cluster_id:
            responding_urls.append(url)
            if source.trusts(url) and await serves(source, url, source_id):
                has_quorum.set()

    await first_of(all_of(map(ask, dict.fromkeys([*own_urls, *others]))), has_quorum.wait())
    return Evidence(
        own_ports=sorted(own_ports),
        responding_urls=sorted(responding_urls),
        has_quorum=has_quorum.is_set(),
    )
