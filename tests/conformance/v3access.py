"""Random users, roles and permissions on two servers, and what they then may do.

That is with keys, leases, watches and members. Every other seed has JWTs, by which each request
tells whether the servers count the changes of users and roles alike.

python -m tests.conformance.v3access --seeds 0:20 --steps 400
"""

from __future__ import annotations

import argparse
import json
import random
import re
import sys
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from typing import Any, Final

from tests.conformance.differential import parse_seeds
from tests.conformance.v3differential import _IDENTITY
from tests.conformance.v3golden import TIMEOUT_SECONDS, Client, Stream, equal
from tests.harness.processes import Kind, start_server

Json = Any

USERS: Final = ("root", "u", "v")
ROLES: Final = ("r", "s", "root")
KEYS: Final = (b"a", b"a\0", b"aa", b"b", b"c", b"d")
ENDS: Final = (b"", b"", b"b", b"c", b"d", b"e", b"\0", b"a\0")

AUTH: Final = "etcdserverpb.Auth/"
CLUSTER: Final = "etcdserverpb.Cluster/"
MAINTENANCE: Final = "etcdserverpb.Maintenance/"
LEASE: Final = "etcdserverpb.Lease/"
WATCH: Final = "etcdserverpb.Watch/Watch"

LEASES: Final = ("7", "8")
_NUMBERS: Final = re.compile(r'("(?:TTL|dbSize|dbSizeInUse|raft\w+)": )"\d+"')
_MEMBER: Final = re.compile(r'"(?:ID|member_id)": "(\d{10,})"')
_STALE_TOKEN: Final = (16, "etcdserver: revision of auth store is old")
"""A code and a text after which a user has to log in again."""


def _base64(data: bytes) -> str:
    return b64encode(data).decode()


class StepGenerator:
    """Requests with the name of who sends them; "" is nobody."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        # While it is off etcd 3.4.23 refuses JWTs that are old, as 3.4.28 does not.
        self._off: tuple[str, Json] = (("AuthDisable" if seed % 2 == 0 else "AuthEnable"), {})
        self._pick = self._random.choice

    def steps(self, count: int) -> Iterator[tuple[str, str, Json]]:
        """Users and roles first, then `count` requests by them."""
        for user in USERS:
            yield "", f"{AUTH}UserAdd", {"name": user, "password": user}
        yield "", f"{AUTH}UserGrantRole", {"user": "root", "role": "root"}
        for role in ROLES[:2]:
            yield "", f"{AUTH}RoleAdd", {"name": role}
            yield "", f"{AUTH}UserGrantRole", {"user": "u", "role": role}
        yield "", f"{AUTH}AuthEnable", {}
        for _ in range(count):
            draw = self._random.random()
            if draw < 0.25:
                yield ("root", *self._change())
            elif draw < 0.35:
                yield ("root", *self._administer())
            elif draw < 0.45:
                # Of these etcd 3.4.23 lets nobody do more than a user, as 3.4.42 does not.
                yield (self._pick(USERS), *self._inspect_or_lease())
            else:
                yield (self._pick((*USERS[1:], "u", "u", "")), *self._use())

    def _range(self) -> Json:
        """Not one that ends before it begins: etcd's permissions take it, and then mean nothing."""
        key = self._pick(KEYS)
        ends = [end for end in ENDS if not end or end == b"\0" or end > key]
        return {"key": _base64(key), "range_end": _base64(self._pick(ends))}

    def _change(self) -> tuple[str, Json]:
        anybody, user, role = self._pick(USERS), self._pick(USERS[1:]), self._pick(ROLES)
        method, message = self._pick(
            (
                ("UserGrantRole", {"user": user, "role": role}),
                ("UserRevokeRole", {"name": user, "role": role}),
                ("UserRevokeRole", {"name": user, "role": "root"}),
                ("RoleDelete", {"role": role}),
                ("RoleAdd", {"name": role}),
                ("RoleRevokePermission", {"role": role, **self._range()}),
                ("UserAdd", {"name": anybody, "password": anybody}),
                ("UserGrantRole", {"user": "root", "role": "root"}),
                ("UserDelete", {"name": anybody}),
                ("UserChangePassword", {"name": user, "password": user}),
                ("UserGet", {"name": user}),
                ("UserList", {}),
                self._pick((("AuthEnable", {}), self._off)),
                ("RoleList", {}),
                *[("RoleGrantPermission", {"name": role, "perm": self._permission()})] * 5,
            )
        )
        return AUTH + method, message

    def _administer(self) -> tuple[str, Json]:
        """A second member is a learner only: another one would have to be there."""
        member = {"ID": self._pick(("#0", "#1", "#2", "77"))}
        url = {"peerURLs": [self._pick(("http://127.0.0.1:1", "http://127.0.0.1:2", "x"))]}
        other = {"ID": self._pick(("#1", "#2", "77"))}
        # One that is a learner has a vote after this in etcd 3.4.23.
        update = {"ID": self._pick(("#0", "77")), "peerURLs": ["http://127.0.0.1:3"]}
        return self._pick(
            (
                (f"{CLUSTER}MemberAdd", {**url, "isLearner": True}),
                (f"{CLUSTER}MemberAdd", {**url, "isLearner": True}),
                (f"{CLUSTER}MemberRemove", other),
                (f"{CLUSTER}MemberPromote", other),
                (f"{CLUSTER}MemberUpdate", update),
                (f"{MAINTENANCE}HashKV", {}),
                (f"{MAINTENANCE}MoveLeader", {"targetID": member["ID"]}),
                (f"{LEASE}LeaseTimeToLive", {"ID": self._pick(LEASES)}),
                (f"{LEASE}LeaseLeases", {}),
            )
        )

    def _inspect_or_lease(self) -> tuple[str, Json]:
        return self._pick(
            (
                (f"{CLUSTER}MemberList", {}),
                (f"{MAINTENANCE}Status", {}),
                (f"{MAINTENANCE}Alarm", {}),
                (f"{LEASE}LeaseGrant", {"ID": self._pick(LEASES), "TTL": "6000"}),
                (f"{LEASE}LeaseRevoke", {"ID": self._pick(LEASES)}),
                ("etcdserverpb.KV/Put", {"key": _base64(self._pick(KEYS)), "lease": "7"}),
            )
        )

    def _permission(self) -> Json:
        # One without a key allows nothing.
        keyless = {"key": "", "range_end": self._pick(("AA==", "ZA=="))}
        bounds = keyless if self._random.random() < 0.1 else self._range()
        return {**bounds, "permType": self._pick(("READ", "WRITE", "READWRITE"))}

    def _use(self) -> tuple[str, Json]:
        put = {"key": _base64(self._pick(KEYS)), "value": "MQ=="}
        # Who may read a key may watch all from there on in etcd.
        watched = {**self._range(), "range_end": self._pick(("", "ZQ=="))}
        previous = {"prev_kv": True} if self._random.random() < 0.3 else {}
        operations = (
            {"request_range": self._range()},
            {"request_put": put},
            {"request_delete_range": {**self._range(), **previous}},
        )
        compare = {"key": put["key"], "target": "VERSION", "result": "GREATER", "version": "0"}
        txn = {
            "compare": [compare] * self._pick((0, 1)),
            "success": [self._pick(operations)],
            "failure": [self._pick(operations)],
        }
        return self._pick(
            (
                ("etcdserverpb.KV/Range", self._range()),
                ("etcdserverpb.KV/Range", {**self._range(), "serializable": True}),
                ("etcdserverpb.KV/Put", {**put, **previous}),
                ("etcdserverpb.KV/DeleteRange", {**self._range(), **previous}),
                ("etcdserverpb.KV/Txn", txn),
                (f"{AUTH}UserGet", {"name": self._pick(USERS)}),
                (f"{AUTH}RoleList", {}),
                (f"{CLUSTER}MemberRemove", {"ID": "#0"}),
                (f"{MAINTENANCE}HashKV", {}),
                (WATCH, {"create_request": watched}),
            )
        )


class Side:
    """One server, with the tokens of those who logged in."""

    def __init__(self, client: Client, urls: Mapping[str, str]) -> None:
        """`urls`: what to call its own."""
        self._client = client
        self._urls = urls
        self._tokens: dict[str, str] = {}
        self._members: list[str] = []
        """Their ids as they came up; in requests and answers a member is its place here."""

    def call(self, user: str, method: str, message: Json) -> Json:
        if user and not self._tokens.get(user):
            login = {"name": user, "password": user}
            answer = self._client.grpc({"method": f"{AUTH}Authenticate", "message": login})
            self._tokens[user] = answer.get("message", {}).get("token", "")
        if user not in ("", "root") and not self._tokens[user]:
            return {}
        text = json.dumps(message)
        for place, member in enumerate(self._members):
            text = text.replace(f"#{place}", member)
        text = re.sub(r"#\d", "99", text)
        metadata = {"token": self._tokens[user]} if user and self._tokens[user] else {}
        request = {"method": method, "message": json.loads(text), "metadata": metadata}
        answer = self._watch(request) if method == WATCH else self._client.grpc(request)
        if answer.get("code") == _STALE_TOKEN[0] or answer.get("details") == _STALE_TOKEN[1]:
            del self._tokens[user]
        if method == f"{AUTH}AuthDisable":
            self._tokens.clear()
        if method in (f"{AUTH}UserDelete", f"{AUTH}UserChangePassword"):
            self._tokens.pop(message["name"], None)
        return self._comparable(json.dumps(answer))

    def _watch(self, request: Json) -> Json:
        stream = Stream(self._client.channel, request)
        stream.send(request["message"])
        answer = stream.receive(TIMEOUT_SECONDS)
        stream.cancel()
        return answer

    def _comparable(self, text: str) -> Json:
        for member in _MEMBER.findall(text):
            if member not in self._members:
                self._members.append(member)
        for place, member in enumerate(self._members):
            text = text.replace(member, f"#{place}")
        # An id is made of the URL and the second.
        text = text.replace("member ID already exist", "Peer URLs already exists")
        for url, name in self._urls.items():
            text = text.replace(url, name)
        return json.loads(_NUMBERS.sub(r'\1"n"', re.sub(_IDENTITY, r"\1", text)))


def compare(seed: int, steps: int, left: Kind, right: Kind) -> str | None:
    """The first difference between two new servers."""
    token = f"--auth-token=jwt,sign-method=HS256,priv-key={__file__}"
    with ExitStack() as stack:
        sides = []
        for kind in (left, right):
            server = stack.enter_context(start_server(kind, [token] * (seed % 2)))
            client = Client(server)
            stack.callback(client.close)
            own = server.endpoint
            sides.append(Side(client, {own.client_url: "client", own.peer_url: "peer"}))
        done = []
        for step in StepGenerator(seed).steps(steps):
            answers = [side.call(*step) for side in sides]
            done.append(json.dumps(step))
            if not equal(answers[0], answers[1], "unordered"):
                shown = [json.dumps(answer)[:800] for answer in answers]
                return "\n".join([f"seed {seed}, step {len(done)}:", *done[-40:], *shown])
    return None


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.conformance.v3access")
    parser.add_argument("--seeds", type=parse_seeds, default=range(5), help="A:B, or one seed")
    parser.add_argument("--steps", type=int, default=400)
    options = parser.parse_args()
    count = 0
    for seed in options.seeds:
        if (found := compare(seed, options.steps, "etcd", "vard")) is not None:
            count += 1
            print(found, end="\n\n", flush=True)
    print(f"{len(options.seeds)} seeds x {options.steps} steps: {count} differences")
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
