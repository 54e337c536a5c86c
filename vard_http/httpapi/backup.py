"""GET /vard/backup: everything this node holds, as a backup file."""

from collections.abc import Iterator
from itertools import chain

from vard_http.backup.archive import VERSIONS, Header, write_archive
from vard_http.httpapi.scans import download_timeout_seconds, flush_history, unless_replaced
from vard_http.replica import ReplicaError, ServerReplica
from vard_http.v2.api.admin_access import require_administrator
from vard_http.v2.api.request import Request, Response, message_response, without_cors
from vard_http.v2.api.service import Service


async def backup(service: Service, request: Request) -> Response:
    """The content at one moment, with all that was acknowledged before the request.

    It holds the hashes of passwords: once there is a user it is for role root only, whether auth is
    on or off; if both APIs have users, for who is root in both. No web page
    may read it, whatever --cors says.
    """
    return without_cors(await _backup(service, request))


async def _backup(service: Service, request: Request) -> Response:
    node = service.replica
    try:
        await node.read_barrier()
    except ReplicaError as error:
        return message_response(503, error.cause, service.cluster_id)
    # Only now does this member know all users whose hashes the backup will hold.
    if refused := await require_administrator(service, request, even_with_auth_off=True):
        return refused
    await flush_history(node)
    machine = node.machine
    version = VERSIONS[machine.has_applier_state]
    head = Header(version, node.cluster_id, node.applied, node.term, machine.store.index)
    chunks = unless_replaced(node, chain(machine.freeze(), machine.freeze_persistent()))
    deadline = node.clock.monotonic() + download_timeout_seconds(machine.snapshot_bytes)
    parts = write_archive(head, _with_deadline(deadline, node, chunks))
    kind = (b"Content-Type", b"application/octet-stream")
    return Response(200, (kind, service.cluster_id), parts=parts)


def _with_deadline(
    deadline: float, node: ServerReplica, chunks: Iterator[bytes]
) -> Iterator[bytes]:
    """Pass on `chunks`. Raises TimeoutError, so that no client holds compaction back for ever."""
    for chunk in chunks:
        if node.clock.monotonic() > deadline:
            raise TimeoutError("the client read the backup too slowly")
        yield chunk
