"""GET /vard/backup: everything this node holds, as a backup file."""

from itertools import chain

from vard_http.api.auth import demand_root, demand_root_of_v3
from vard_http.api.history import settled
from vard_http.api.request import Answer, Request, bare, message
from vard_http.api.service import Service
from vard_http.node import ReplicaError
from vard_http.transfer.backup import VERSIONS, Head, write_archive


async def backup(service: Service, request: Request) -> Answer:
    """The content at one moment, with all that was acknowledged before the request.

    It holds the hashes of passwords: once there is a user it is for role root only, whether auth is
    on or off; if both APIs have users, for who is root in both by the same password. No web page
    may read it, whatever --cors says.
    """
    return bare(await _backup(service, request))


async def _backup(service: Service, request: Request) -> Answer:
    accounts = service.guard.accounts
    if (accounts.enabled or accounts.exist) and (refused := await demand_root(service, request)):
        return refused
    if refused := await demand_root_of_v3(service, request):
        return refused
    node = service.replica
    try:
        await node.caught_up()
    except ReplicaError as error:
        return message(503, error.cause, service.cluster_id)
    await settled(node)
    machine = node.machine
    version = VERSIONS[machine.has_later_parts]
    head = Head(version, node.cluster_id, node.applied, node.term, machine.store.index)
    parts = write_archive(head, chain(machine.freeze(), machine.freeze_kept()))
    kind = (b"Content-Type", b"application/octet-stream")
    return Answer(200, (kind, service.cluster_id), parts=parts)
