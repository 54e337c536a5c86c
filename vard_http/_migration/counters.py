"""Keeps v2's index and v3's revision from going back for clients that move to vard_http.

A counter becomes the source's plus `amount`. One that is ahead by half of that already stays, so a
repeated import raises nothing. The functions raise TransferError and ClientError.
"""

from collections.abc import Callable, Sequence
from http import HTTPStatus

from vard_http._backup.errors import TransferError
from vard_http._backup.status import print_status
from vard_http._migration.bump_endpoint import PATH
from vard_http._migration.sides import Side
from vard_http._migration.v3_server import V3Server
from vard_http.client.requests import Call, json_request


def raise_v2_index(source_index: int, read: Callable[[], int], target: Side, amount: int) -> None:
    # With --v2-data=v3:PREFIX, the index is the revision.
    fields = ("v2_index", "revision")
    _raise("v2's index", fields, source_index, read, target, amount)


def raise_revision(source: V3Server, target_v3: V3Server, target: Side, amount: int) -> None:
    if (revision := source.revision()) > 1:
        _raise("v3's revision", ("revision",), revision, target_v3.revision, target, amount)


def _raise(
    name: str,
    fields: Sequence[str],
    source: int,
    read: Callable[[], int],
    target: Side,
    amount: int,
) -> None:
    """Sets one of `fields` after the other, until `read` shows the effect."""
    if not (amount and target.is_member_of_vard_http) or read() > source + amount // 2:
        return
    wanted = source + amount
    reason = "it has an alarm"
    for field in fields:
        request = json_request("POST", PATH, {field: wanted})
        response = target.v2.call(Call(request, lambda response: response, final=True))
        if response.status != HTTPStatus.NO_CONTENT:
            reason = f"status {response.status}: {response.body[:200].decode(errors='replace')}"
            break
        if read() >= wanted:
            print_status(f"raised {name} in {target.url} to {wanted}, above the source's")
            return
    raise TransferError(
        f"{name} cannot be raised in {target.url} ({reason.strip()}), which needs root and version"
        " 0.14; with --bump-revision 0, it may go back for the clients that move"
    )
