"""Writes and reads the data that an upgrade must keep."""

import json
import random
import sqlite3
import time
from collections.abc import Sequence
from contextlib import closing
from typing import Any

import msgspec

from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v2 import list_keys, write
from tests.harness.clients.v3 import post_v3, put, to_base64
from tests.harness.servers.processes import Server
from vard_http._protobuf.administration import HashKVRequest, HashKVResponse

KEYS = [f"/app/{number}" for number in range(12)]
PREFIX = {"key": to_base64("/app/"), "range_end": to_base64("/app0")}
VALUE_SIZES = (0, 10, 900, 1100, 5000, 70_000)

MAX_PAST_REVISIONS = 200


def now_ms() -> int:
    """Returns a time after all earlier requests and before all later ones."""
    result = time.time_ns() // 1_000_000 + 1
    while time.time_ns() // 1_000_000 <= result:
        pass
    return result


def change_keys(server: Server, rng: random.Random, count: int) -> list[int]:
    """Makes random changes to KEYS in both APIs, and returns the time before each."""
    lease = post_v3(server, "lease/grant", TTL=3600)["ID"]
    times = []
    for _ in range(count):
        times.append(now_ms())
        key = rng.choice(KEYS)
        value = rng.randbytes(rng.choice(VALUE_SIZES) // 2).hex()
        match rng.randrange(6):
            case 0:
                post_v3(server, "kv/deleterange", key=to_base64(key))
            case 1:
                write(server, key.lstrip("/"), value[:100])
            case _:
                put(server, key, value, lease=rng.choice((0, lease)))
    return times


def current_revision(server: Server, token: str = "") -> int:
    return int(post_v3(server, "kv/range", token=token, key=to_base64("-"))["header"]["revision"])


def compact(server: Server, revision: int) -> None:
    response = post_v3(server, "kv/compaction", revision=revision, physical=True)
    assert "error" not in response, response


def hash_kv(server: Server, token: str = "") -> int:
    """Calls HashKV over gRPC, because the releases differ in its JSON path."""
    with Rpc(server, token) as rpc:
        return int(rpc.call("Maintenance/HashKV", HashKVRequest(), HashKVResponse).hash)


def observe(server: Server, times: Sequence[int], token: str = "") -> dict[object, Any]:
    """Returns the responses to many reads of the keys, the leases and the key history."""

    def call(path: str, **message: Any) -> dict[str, Any]:
        response = post_v3(server, path, token=token, **message)
        response.pop("header", None)
        return response

    def history(**query: Any) -> tuple[int, Any]:
        headers = {"Authorization": token} if token else {}
        with server.connect() as connection:
            body = msgspec.json.encode(query)
            response = connection.request("POST", "/vard/history", headers, body)
        result = json.loads(response.body)
        result.pop("message", None)
        for change in result.get("changes", ()):
            change.pop("version", None)  # A compaction in version 0.5 discards it.
        return response.status, result

    revision = current_revision(server, token)
    seen: dict[object, Any] = {
        "revision": revision,
        "v2": list_keys(server),
        "hash": hash_kv(server, token),
        "users": call("auth/user/list"),
    }
    for lease in call("lease/leases").get("leases", ()):
        keys = call("lease/timetolive", ID=lease["ID"], keys=True).get("keys", ())
        seen["lease", lease["ID"]] = sorted(keys)
    for past in range(1, revision + 1, 1 + revision // MAX_PAST_REVISIONS):
        seen["range", past] = call("kv/range", **PREFIX, revision=past, limit=2)
        seen["then", past] = history(key=b"/app/", below=True, then=past)
    seen["range"] = call("kv/range", **PREFIX)
    for api in (2, 3):
        for key in KEYS:
            seen["changes", api, key] = history(key=key.encode(), api=api, whole=True)
        for number, at in enumerate(times):
            seen["at", api, number] = history(key=b"/app/", api=api, below=True, at=at)
    return seen


def differences(first: dict[Any, Any], second: dict[object, Any]) -> list[object]:
    """Returns the reads whose responses differ between two results of `observe`.

    A time just after the oldest known state may become answerable, with that state.
    """
    known = (each for name, each in first.items() if name[0] == "then" and each[0] == 200)
    oldest = next(known, None)

    def is_newly_known(name: Any) -> bool:
        return name[0] == "at" and first[name][0] == 404 and second[name] == oldest

    different = (name for name in first | second if first.get(name) != second.get(name))
    return [name for name in different if not is_newly_known(name)]


def old_row_count(server: Server) -> int:
    """Returns how many batches a stopped member still has in the table of earlier versions."""
    with closing(sqlite3.connect(server.directory / "data" / "vard.db")) as connection:
        assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return int(connection.execute("SELECT count(*) FROM change").fetchone()[0])
