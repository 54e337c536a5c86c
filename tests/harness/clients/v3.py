"""Calls a server's v3 API through its JSON gateway."""

from base64 import b64decode, b64encode
from typing import Any

import orjson

from tests.harness.servers.processes import Server


def to_base64(text: str) -> str:
    """Returns the text in base64, which is how the gateway represents bytes."""
    return b64encode(text.encode()).decode()


def post_v3(server: Server, path: str, *, token: str = "", **message: Any) -> dict[str, Any]:
    """Posts `message` to /v3/`path` and returns the decoded response."""
    headers = {"Authorization": token} if token else None
    with server.connect() as connection:
        response = connection.request("POST", f"/v3/{path}", headers, orjson.dumps(message))
    result: dict[str, Any] = orjson.loads(response.body)
    if "code" in result:
        result["error"] = result["message"]  # etcd 3.6 has the text only there
    return result


def put(server: Server, key: str, value: str, **more: Any) -> int:
    """Sets a key and returns the new revision."""
    result = post_v3(server, "kv/put", key=to_base64(key), value=to_base64(value), **more)
    assert "error" not in result, result
    return int(result["header"]["revision"])


def get(server: Server, key: str, **more: Any) -> str | None:
    """Returns the value of a key, or None if the key does not exist."""
    result = post_v3(server, "kv/range", key=to_base64(key), **more)
    assert "error" not in result, result
    return b64decode(result["kvs"][0].get("value", "")).decode() if "kvs" in result else None


def add_users(server: Server) -> None:
    """Adds root and the user u, which may read and write the key a. Each password is the name."""
    for user, role in (("root", "root"), ("u", "r")):
        post_v3(server, "auth/user/add", name=user, password=user)
        post_v3(server, "auth/role/add", name=role)
        post_v3(server, "auth/user/grant", user=user, role=role)
    post_v3(
        server, "auth/role/grant", name="r", perm={"key": to_base64("a"), "permType": "READWRITE"}
    )


def enable_auth(server: Server) -> None:
    """Adds the users of `add_users` and enables authentication."""
    add_users(server)
    assert "error" not in post_v3(server, "auth/enable")


def log_in(server: Server, user: str) -> str:
    """Authenticates a user of `add_users` and returns the token."""
    return str(post_v3(server, "auth/authenticate", name=user, password=user)["token"])
