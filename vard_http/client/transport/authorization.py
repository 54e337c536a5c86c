"""Builds the Authorization header for HTTP Basic authentication, which v2 uses."""

import base64


def basic_auth_header(username: str | None, password: str | None) -> str | None:
    """Returns the header's value, or None without a user.

    Raises ValueError for a password without a name, an empty name, or a name with a colon.
    """
    if username is None:
        if password is not None:
            raise ValueError("a password needs a username")
        return None
    if not username or ":" in username:
        raise ValueError(f"a username must not be empty or contain a colon: {username!r}")
    return "Basic " + base64.b64encode(f"{username}:{password or ''}".encode()).decode()
