"""Generates random v3 requests, with few keys and small values so that they collide.

A revision written as `@-3` means the store's revision at the time of sending, minus 3. A step
therefore means the same whenever it is run.
"""

import json
import random
import re
from base64 import b64encode
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

Json = Any

KEYS: Final = (b"a", b"a\0", b"aa", b"b", b"c", b"d", b"\xff")
"""Go's sort is stable for so few items, so etcd's order of ties is deterministic."""
ENDS: Final = (b"b", b"c", b"\xff", b"a", b"\0\0", b"a\0")
UNBOUNDED_END: Final = b"\0"
VALUES: Final = (b"", b"1", b"2", b"<&>", b"\xff\0")
LEASES: Final = (7, 8, -9, 1 << 40)
INTEGERS: Final = ("0", "1", "2", "3", "-1", "9223372036854775807", "-9223372036854775808")

WRONG_VALUES: Final = (
    "null", "true", '"x"', "3", "1.5", "1e2", "-0", "01", "-", "tru", "[]", "[1]", "[256]",
    "{}", '{"a":1}', '"1"', '" 2"', '"2 x"', '"-"', '"nul"', '"null"', '""', '"YQ"', '"Y Q=="',
    '"_-=="', '"NONE"', '"18446744073709551616"',
)  # fmt: skip
"""Any value in a request to the JSON gateway may be replaced with one of these."""

PATHS: Final = {
    "etcdserverpb.KV/Range": "kv/range",
    "etcdserverpb.KV/Put": "kv/put",
    "etcdserverpb.KV/DeleteRange": "kv/deleterange",
    "etcdserverpb.KV/Txn": "kv/txn",
    "etcdserverpb.KV/Compact": "kv/compaction",
    "etcdserverpb.Lease/LeaseGrant": "lease/grant",
    "etcdserverpb.Lease/LeaseRevoke": "lease/revoke",
    "etcdserverpb.Lease/LeaseTimeToLive": "lease/timetolive",
    "etcdserverpb.Lease/LeaseLeases": "lease/leases",
    "etcdserverpb.Lease/LeaseKeepAlive": "lease/keepalive",
}
WATCH: Final = "etcdserverpb.Watch/Watch"


class Step(NamedTuple):
    """Describes a request. `text` is its message in JSON, which the gateway receives verbatim.

    `category` is the gRPC method, and `via` is "grpc" or "http". `stream` selects a watch stream.
    """

    category: str
    text: str
    via: str
    stream: int | None = None


def generate(seed: int, count: int) -> Iterator[Step]:
    """Yields `count` steps for a seed."""
    draw = _StepGenerator(seed)
    for _ in range(count):
        yield draw.step()


class _StepGenerator:
    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._pick = self._random.choice

    def _with_probability(self, probability: float) -> bool:
        return self._random.random() < probability

    def _optional(self, probability: float, **fields: Json) -> dict[str, Json]:
        """Returns each of `fields` with that probability."""
        return {
            name: value for name, value in fields.items() if self._with_probability(probability)
        }

    def _key(self) -> str:
        return _base64(self._pick(KEYS)) if self._with_probability(0.99) else ""

    def _keys(self, unbounded: bool = True) -> dict[str, str]:
        """Returns one key or a range, which may be empty."""
        if self._with_probability(0.4):
            return {"key": self._key()}
        end = UNBOUNDED_END if unbounded and self._with_probability(0.5) else self._pick(ENDS)
        return {"key": self._key(), "range_end": _base64(end)}

    def _revision(self, least: int = -25) -> str:
        if self._with_probability(0.06):
            return self._pick(("0", "1", "-1", "-7", "9223372036854775807", "-9223372036854775808"))
        return f"@{self._random.randint(least, 1):+}"

    def step(self) -> Step:
        kinds = (
            (self._range, 22), (self._put, 25), (self._delete, 8), (self._txn, 22),
            (self._compact, 2), (self._lease, 8), (self._watch, 13), (self._hash, 4),
        )  # fmt: skip
        make = self._random.choices(
            [kind for kind, _ in kinds], [probability for _, probability in kinds]
        )[0]
        return make()

    def _request(self, method: str, message: Json) -> Step:
        if self._with_probability(0.5):
            return Step(method, json.dumps(message), "grpc")
        return Step(
            method,
            self._mangle(message) if self._with_probability(0.3) else json.dumps(message),
            "http",
        )

    def _range(self) -> Step:
        return self._request("etcdserverpb.KV/Range", self._range_message())

    def _range_message(self) -> Json:
        flags = self._optional(0.12, serializable=True, keys_only=True, count_only=True)
        bounds = [
            f"{bound}_{which}_revision" for bound in ("min", "max") for which in ("mod", "create")
        ]
        return {
            **self._keys(),
            **self._optional(0.3, limit=self._pick(INTEGERS), revision=self._revision()),
            **self._optional(0.3, sort_order=self._pick((0, 1, 2, 2, 7, -1))),
            # Any other target crashes etcd.
            **self._optional(0.3, sort_target=self._pick(range(5))),
            **self._optional(0.08, **{name: self._revision() for name in bounds}),
            **flags,
        }

    def _put(self) -> Step:
        return self._request("etcdserverpb.KV/Put", self._put_message(allow_ignore=True))

    def _put_message(self, allow_ignore: bool) -> Json:
        message = {"key": self._key(), "value": _base64(self._pick(VALUES))}
        message |= self._optional(0.2, lease=str(self._pick(LEASES))) | self._optional(
            0.3, prev_kv=True
        )
        if allow_ignore:
            message |= self._optional(0.1, ignore_value=True, ignore_lease=True)
            if "ignore_value" in message and self._with_probability(0.9):
                del message["value"]
            if "ignore_lease" in message and self._with_probability(0.9):
                message.pop("lease", None)
        return message

    def _delete(self) -> Step:
        message = {**self._keys(), **self._optional(0.3, prev_kv=True)}
        return self._request("etcdserverpb.KV/DeleteRange", message)

    def _txn(self) -> Step:
        # etcd crashes on a put with ignore_value for a key that the same Txn has deleted. It
        # rejects such a Txn, except when the deletion has no upper bound.
        return self._request(
            "etcdserverpb.KV/Txn", self._txn_message(self._with_probability(0.2), 0)
        )

    def _txn_message(self, unbounded: bool, depth: int) -> Json:
        def branch() -> Json:
            return [self._operation(unbounded, depth) for _ in range(self._pick((0, 1, 1, 2, 3)))]

        compares = [self._compare() for _ in range(self._pick((0, 0, 1, 1, 2)))]
        return {"compare": compares, "success": branch(), "failure": branch()}

    def _operation(self, unbounded: bool, depth: int) -> Json:
        draw = self._random.random()
        if draw < 0.01:
            return {}
        if draw < 0.35:
            return {"request_range": self._range_message()}
        if draw < 0.7:
            return {"request_put": self._put_message(allow_ignore=not unbounded)}
        if draw < 0.85 or depth == 2:
            return {
                "request_delete_range": {
                    **self._keys(unbounded),
                    **self._optional(0.3, prev_kv=True),
                }
            }
        return {"request_txn": self._txn_message(unbounded, depth + 1)}

    def _compare(self) -> Json:
        operands = {
            "version": self._pick(INTEGERS),
            "create_revision": self._revision(),
            "mod_revision": self._revision(),
            "value": _base64(self._pick(VALUES)),
            "lease": str(self._pick((0, *LEASES))),
        }
        target = self._random.randrange(5)
        name = list(operands)[target if self._with_probability(0.9) else self._random.randrange(5)]
        return {
            **(self._keys() if self._with_probability(0.3) else {"key": self._key()}),
            "target": target if self._with_probability(0.97) else 9,
            "result": self._pick((0, 1, 2, 3)) if self._with_probability(0.97) else 9,
            **self._optional(0.85, **{name: operands[name]}),
        }

    def _compact(self) -> Step:
        # Without `physical`, compacted revisions stay readable in etcd for a moment.
        message = {"revision": self._revision(-12), "physical": True}
        return self._request("etcdserverpb.KV/Compact", message)

    def _hash(self) -> Step:
        """Returns a HashKV, whose results are equal only if the stores and their histories are."""
        message = {"revision": self._revision(-12)} if self._with_probability(0.7) else {}
        return Step("etcdserverpb.Maintenance/HashKV", json.dumps(message), "grpc")

    def _lease(self) -> Step:
        lease = {"ID": str(self._pick(LEASES))}
        method, more = self._pick(
            (
                ("LeaseGrant", {"TTL": self._pick(("600", "7000", "9000000000", "9000000001"))}),
                ("LeaseGrant", {"TTL": "800"}),
                ("LeaseRevoke", {}),
                ("LeaseTimeToLive", self._optional(0.7, keys=True)),
                ("LeaseKeepAlive", {}),
                ("LeaseLeases", {}),
            )
        )
        message = lease | more if method != "LeaseLeases" else {}
        # Never mangle a grant: a lease without its TTL would expire at different times on the two
        # servers.
        if method == "LeaseGrant":
            return Step(
                f"etcdserverpb.Lease/{method}", json.dumps(message), self._pick(("grpc", "http"))
            )
        return self._request(f"etcdserverpb.Lease/{method}", message)

    def _watch(self) -> Step:
        number = self._optional(0.3, watch_id=self._pick(("0", "1", "2", "3", "-7")))
        if self._with_probability(0.2):
            return Step(WATCH, json.dumps({"cancel_request": number}), "grpc", self._pick((0, 1)))
        message = {
            **self._keys(),
            **self._optional(0.5, start_revision=self._revision()),
            **self._optional(0.5, prev_kv=True),
            **self._optional(0.2, filters=self._pick((["NOPUT"], ["NODELETE"], [1, 0], [5]))),
            **self._optional(0.1, fragment=True, progress_notify=True),
            **number,
        }
        via, stream = self._pick((("grpc", 0), ("grpc", 0), ("grpc", 1), ("http", 2)))
        return Step(WATCH, json.dumps({"create_request": message}), via, stream)

    def _mangle(self, message: Json) -> str:
        """Serializes a message in an unusual or invalid way."""
        text = json.dumps(message)
        change = self._random.randrange(6)
        if change == 0:
            return re.sub(r"_([a-z])", lambda match: match[1].upper(), text)
        if change == 1:
            return re.sub(r'"(@?[-+]?\d+)"', r"\1", text)
        if change == 2:
            return text + self._pick((" x", "}", "{}", "\n", " null"))
        if change == 3:
            return text[: self._random.randrange(len(text))]
        if change == 4:
            return text.replace("{", self._pick(('{"other":[1],', '{"key":null,', ' {\n"":{},')), 1)
        values = list(re.finditer(r'(?<=": )("[^"]*"|true|\d+)', text))
        if not values:
            return "null"
        match = self._pick(values)
        return text[: match.start()] + self._pick(WRONG_VALUES) + text[match.end() :]


def _base64(data: bytes) -> str:
    return b64encode(data).decode()
