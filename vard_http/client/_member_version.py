"""Rejects the responses of a member that is older than the release before this one."""

from collections.abc import Container
from typing import Final

from vard_http.client.errors import ClientError

MEMBER_TOO_OLD: Final = "a member is older than 0.13, and must be upgraded"


def require_field(response: Container[str], name: str) -> None:
    """Raises ClientError if a response lacks the field `name`, which a supported member sends.

    A member ignores the parts of a query that it does not know, and answers another question.
    """
    if name not in response:
        raise ClientError(MEMBER_TOO_OLD)
