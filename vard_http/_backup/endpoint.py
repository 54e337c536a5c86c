"""Serves GET /vard/backup, which streams this member's whole state as a backup file."""

from collections.abc import Generator, Iterator
from contextlib import closing
from itertools import chain
from typing import Final

from vard_http._api.common.request import Request, Response, message_response, without_cors
from vard_http._api.common.scans import (
    Download,
    download_timeout_seconds,
    flush_history,
    room_for_download,
    unless_replaced,
)
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator
from vard_http._api.v2.form import Form
from vard_http._backup.archive import VERSIONS, Header, write_archive, write_frames
from vard_http._backup.contents import log
from vard_http._backup.locations.times import truncate_time
from vard_http._backup.scheduled.preconditions import incarnation_tag
from vard_http._backup.subtree import INDEX_HEADER
from vard_http._backup.subtree_endpoint import sorting_bytes, subtree_parts
from vard_http._replica import ReplicaError, ServerReplica
from vard_http.raft.log import data_bytes

_SUBTREE: Final = b"v2-subtree"


async def authorize(service: Service, request: Request) -> Response | None:
    """Guards the backup, and waits until it will include every write acknowledged so far.

    A backup contains password hashes. Once an API has users, the caller must therefore have its
    root role, even if auth is off.
    """
    try:
        # Such a member runs on only for this backup, and may have no quorum to ask.
        if not service.replica.are_files_gone:
            await service.replica.requests.read_barrier()
    except ReplicaError as error:
        return without_cors(message_response(503, error.cause, service.v2_api.cluster_id))
    if _SUBTREE in Form(b"", request.query).values:
        return None  # `subtree_parts` has its own rule.
    # Check after the read barrier, when this member knows every user that the backup will contain.
    rejection = await require_administrator(service.v2_api, request, even_with_auth_off=True)
    return None if rejection is None else without_cors(rejection)


async def backup(service: Service, request: Request) -> Response:
    """Streams a consistent backup, or with `v2-subtree=KEY` only those v2 nodes.

    With `log=true`, it streams the committed entries of the log instead. It has no CORS headers,
    so that no web page can read it.
    """
    parameters = Form(b"", request.query).values
    top = parameters.get(_SUBTREE)
    replica = service.replica
    download = await room_for_download(replica)
    headers = [(b"Content-Type", b"application/octet-stream"), service.v2_api.cluster_id]
    parts: Iterator[bytes]
    if top is not None:
        download.holds(replica.store.snapshot_size + sorting_bytes(replica.store.size))
        found = await subtree_parts(service, request, top)
        if isinstance(found, Response):
            return without_cors(found)
        lines, index = found
        headers.append((INDEX_HEADER.encode(), b"%d" % index))
        timeout = download_timeout_seconds(replica, replica.machine.snapshot_bytes)
        parts = _with_deadline(replica.clock.monotonic() + timeout, replica, lines)
    elif parameters.get(b"log") == b"true":
        parts = _log_parts(replica, download)
    else:
        parts = await backup_parts(replica)
    parts = _closing_afterwards(download, parts)
    return Response(200, tuple(headers), parts=parts, cors=False)


def _closing_afterwards(download: Download, parts: Iterator[bytes]) -> Generator[bytes]:
    with closing(download):
        yield from parts


def _log_parts(replica: ServerReplica, download: Download) -> Iterator[bytes]:
    raft_log = replica.raft.state.log
    entries = raft_log.slice(raft_log.offset + 1, replica.commit_index + 1)
    header = log.LogHeader(log.VERSION, replica.cluster_id, incarnation_tag(replica))
    # The download keeps the entries in memory after the log has been compacted.
    download.holds(data_bytes(entries))
    deadline = replica.clock.monotonic() + download_timeout_seconds(replica, data_bytes(entries))
    chunks = _with_deadline(deadline, replica, log.encode_log(entries, replica.commit_index))
    return write_frames(log.MAGIC, header, chunks)


async def backup_parts(replica: ServerReplica, previous_ns: int = 0) -> Generator[bytes]:
    """Returns the parts of a backup file of the current state. Each step needs the storage idle."""
    await flush_history(replica)
    machine = replica.machine
    version = VERSIONS[machine.has_applier_state]
    header = Header(
        version,
        replica.cluster_id,
        replica.applied,
        replica.term,
        machine.store.index,
        revision=replica.mvcc.revisions.revision,
        time_ns=truncate_time(replica.clock.time_ns()),
        timeline=machine.backup.progress.timeline,
        estimated_bytes=machine.snapshot_bytes,
        incarnation_tag=incarnation_tag(replica),
        previous_ns=previous_ns,
    )
    chunks = unless_replaced(replica, chain(machine.freeze(), machine.freeze_persistent()))
    deadline = replica.clock.monotonic() + download_timeout_seconds(replica, machine.snapshot_bytes)
    return write_archive(header, _with_deadline(deadline, replica, chunks))


def _with_deadline(
    deadline: float, replica: ServerReplica, chunks: Iterator[bytes]
) -> Iterator[bytes]:
    """Yields `chunks`, or raises TimeoutError, so that no client delays compaction forever."""
    for chunk in chunks:
        if replica.clock.monotonic() > deadline:
            raise TimeoutError("the client read the backup too slowly")
        yield chunk
