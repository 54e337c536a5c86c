"""Downloads a backup from a running member. archive.py defines its format."""

from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http.client import ApiError, Client, ClientError
from vard_http.client.requests import Parameters, get_request

LOG_QUERY: Final = {"log": "true"}
"""With this, a member sends its log instead, as contents/log.py defines it."""


class NoBackupEndpoint(TransferError):
    """A server, such as etcd, does not know the path of the backup."""

    def __init__(self, reason: str, endpoint: str) -> None:
        super().__init__(reason)
        self.endpoint = endpoint


def download_backup[T](
    client: Client, save: Callable[[Iterable[bytes]], T], query: Parameters | None = None
) -> T:
    """Downloads a backup from the first working endpoint. Raises TransferError, OSError."""
    reasons = []
    statuses = {}
    for endpoint in client.endpoints:
        try:
            parts = client.stream(get_request("/vard/backup", query), endpoint)
            return save(parts)
        except ApiError as error:
            statuses[endpoint] = error.status
            reasons.append(f"{endpoint} responded {error.status}: {error.message}{_advice(error)}")
        except ClientError as error:
            reasons.append(str(error))
    if set(statuses.values()) == {HTTPStatus.NOT_FOUND}:
        raise NoBackupEndpoint("; ".join(reasons), next(iter(statuses)))
    raise TransferError("; ".join(reasons))


def _advice(error: ApiError) -> str:
    if error.status == HTTPStatus.UNAUTHORIZED:
        return "; a backup contains users' passwords, so it requires the root role"
    return "; is that the client URL of vard-http?" if error.status == HTTPStatus.NOT_FOUND else ""
