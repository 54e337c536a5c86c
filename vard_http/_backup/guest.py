"""Finds out which of the patterns of v2's role guest a server obeys.

While v3 has authentication, a member ignores those that match all keys, unless a flag says
otherwise. The stored role does not show that.
"""

from dataclasses import replace
from http import HTTPStatus

from vard_http.client import Client, Role


def without_all_keys(role: Role) -> Role:
    """Returns the role without the patterns /* and *."""

    def narrow(patterns: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(each for each in patterns if each not in ("/*", "*"))

    return replace(role, read=narrow(role.read), write=narrow(role.write))


def effective_guest(guest: Role, anonymous: Client) -> Role:
    """Returns the role as it applies to the client `anonymous`. Raises ClientError."""
    narrowed = without_all_keys(guest)
    if narrowed == guest:
        return guest
    # The root is read-only, so a PUT that is authorized changes nothing.
    method = "PUT" if narrowed.read == guest.read else "GET"
    is_refused = anonymous.request(method, "/v2/keys/").status == HTTPStatus.UNAUTHORIZED
    return narrowed if is_refused else guest
