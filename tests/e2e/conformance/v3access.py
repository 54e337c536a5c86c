"""Compares v3 auth on two servers, with random users, roles and permissions.

The users then access keys, leases, watches and members. Odd seeds use JWTs, which contain the auth
revision, so every request also checks that both servers count auth changes alike.

Usage: python -m tests.e2e.conformance.v3access --seeds 0:20 --steps 400
"""

import argparse
import json
import random
import re
import sys
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from typing import Any, Final

from tests.e2e.conformance.differential import parse_seeds
from tests.e2e.conformance.v3differential import IDENTITY_FIELDS
from tests.harness.clients.v3_golden import equal
from tests.harness.clients.v3_messages import Client, Stream
from tests.harness.servers.processes import Kind, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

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
"""After this status code or this message, the user must log in again."""


def _base64(data: bytes) -> str:
    return b64encode(data).decode()


class StepGenerator:
    """Generates steps of the form (user, method, message). An empty user is anonymous."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        # Seeds with JWTs never disable auth: etcd 3.4.23 would still reject old JWTs, unlike
        # 3.4.28.
        self._disable: tuple[str, Json] = (("AuthDisable" if seed % 2 == 0 else "AuthEnable"), {})
        self._pick = self._random.choice

    def steps(self, count: int) -> Iterator[tuple[str, str, Json]]:
        """Yields the steps that set up users and roles, then `count` random ones."""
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
                method, message = self._change()
                if method == f"{AUTH}RoleGrantPermission":
                    # etcd may add to a permission on the same range, which vard_http replaces.
                    bounds = {name: message["perm"][name] for name in ("key", "range_end")}
                    yield "root", f"{AUTH}RoleRevokePermission", {"role": message["name"], **bounds}
                yield "root", method, message
            elif draw < 0.35:
                yield ("root", *self._administer())
            elif draw < 0.45:
                # Always send a user: etcd 3.4.23 allows these calls to anonymous clients, unlike
                # 3.4.42.
                yield (self._pick(USERS), *self._inspect_or_lease())
            else:
                yield (self._pick((*USERS[1:], "u", "u", "")), *self._use())

    def _range(self) -> Json:
        """Returns a key range that is not reversed, which etcd would take as allowing nothing."""
        key = self._pick(KEYS)
        ends = [end for end in ENDS if not end or end == b"\0" or end > key]
        return {"key": _base64(key), "range_end": _base64(self._pick(ends))}

    def _change(self) -> tuple[str, Json]:
        any_user = self._pick(USERS)
        user = self._pick(USERS[1:])
        role = self._pick(ROLES)
        method, message = self._pick(
            (
                ("UserGrantRole", {"user": user, "role": role}),
                ("UserRevokeRole", {"name": user, "role": role}),
                ("UserRevokeRole", {"name": user, "role": "root"}),
                ("RoleDelete", {"role": role}),
                ("RoleAdd", {"name": role}),
                ("RoleRevokePermission", {"role": role, **self._range()}),
                ("UserAdd", {"name": any_user, "password": any_user}),
                ("UserGrantRole", {"user": "root", "role": "root"}),
                ("UserDelete", {"name": any_user}),
                ("UserChangePassword", {"name": user, "password": user}),
                ("UserGet", {"name": user}),
                ("UserList", {}),
                self._pick((("AuthEnable", {}), self._disable)),
                ("RoleList", {}),
                *[("RoleGrantPermission", {"name": role, "perm": self._permission()})] * 5,
            )
        )
        return AUTH + method, message

    def _administer(self) -> tuple[str, Json]:
        """Returns an administrative call. It adds only learners, as a voter would cost quorum."""
        member = {"ID": self._pick(("#0", "#1", "#2", "77"))}
        url = {"peerURLs": [self._pick(("http://127.0.0.1:1", "http://127.0.0.1:2", "x"))]}
        other = {"ID": self._pick(("#1", "#2", "77"))}
        # Never update a learner, which etcd 3.4.23 would turn into a voter.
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
        # A permission without a key allows nothing.
        keyless = {"key": "", "range_end": self._pick(("AA==", "ZA=="))}
        bounds = keyless if self._random.random() < 0.1 else self._range()
        return {**bounds, "permType": self._pick(("READ", "WRITE", "READWRITE"))}

    def _use(self) -> tuple[str, Json]:
        put = {"key": _base64(self._pick(KEYS)), "value": "MQ=="}
        # Avoid unbounded watches, which etcd allows to any user that may read their first key.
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
    """Holds one server and the tokens of the users that have logged in."""

    def __init__(self, client: Client, urls: Mapping[str, str]) -> None:
        """`urls` maps the server's own URLs to the placeholders that replace them."""
        self._client = client
        self._urls = urls
        self._tokens: dict[str, str] = {}
        self._members: list[str] = []
        """Lists member ids in order of appearance. In a step, `#1` means the id at index 1."""

    def call(self, user: str, method: str, message: Json) -> Json:
        """Makes a call as `user`, logging in if necessary, and returns the masked response."""
        if user and not self._tokens.get(user):
            login = {"name": user, "password": user}
            response = self._client.grpc({"method": f"{AUTH}Authenticate", "message": login})
            self._tokens[user] = response.get("message", {}).get("token", "")
        if user not in ("", "root") and not self._tokens[user]:
            return {}
        text = json.dumps(message)
        for position, member in enumerate(self._members):
            text = text.replace(f"#{position}", member)
        text = re.sub(r"#\d", "99", text)
        metadata = {"token": self._tokens[user]} if user and self._tokens[user] else {}
        request = {"method": method, "message": json.loads(text), "metadata": metadata}
        response = self._watch(request) if method == WATCH else self._client.grpc(request)
        if response.get("code") == _STALE_TOKEN[0] or response.get("details") == _STALE_TOKEN[1]:
            del self._tokens[user]
        if method == f"{AUTH}AuthDisable":
            self._tokens.clear()
        if method in (f"{AUTH}UserDelete", f"{AUTH}UserChangePassword"):
            self._tokens.pop(message["name"], None)
        return self._comparable(json.dumps(response))

    def _watch(self, request: Json) -> Json:
        stream = Stream(self._client.channel, request)
        stream.send(request["message"])
        response = stream.receive(TIMEOUT_SECONDS)
        stream.cancel()
        return response

    def _comparable(self, text: str) -> Json:
        for member in _MEMBER.findall(text):
            if member not in self._members:
                self._members.append(member)
        for position, member in enumerate(self._members):
            text = text.replace(member, f"#{position}")
        # A member's id depends on its URL and the current second, so either error can occur.
        text = text.replace("member ID already exist", "Peer URLs already exists")
        for url, name in self._urls.items():
            text = text.replace(url, name)
        return json.loads(_NUMBERS.sub(r'\1"n"', re.sub(IDENTITY_FIELDS, r"\1", text)))


def compare(seed: int, steps: int, left: Kind, right: Kind) -> str | None:
    """Runs one seed on two fresh servers, and returns the first difference, if any."""
    token = f"--auth-token=jwt,sign-method=HS256,priv-key={__file__}"
    flags = ["--bcrypt-cost=4", token] if seed % 2 else ["--bcrypt-cost=4"]
    with ExitStack() as stack:
        sides = []
        for kind in (left, right):
            server = stack.enter_context(start_server(kind, flags))
            client = Client(server)
            stack.callback(client.close)
            own = server.endpoint
            sides.append(Side(client, {own.client_url: "client", own.peer_url: "peer"}))
        done = []
        for step in StepGenerator(seed).steps(steps):
            responses = [side.call(*step) for side in sides]
            done.append(json.dumps(step))
            if not equal(responses[0], responses[1], "unordered"):
                formatted = [json.dumps(response)[:800] for response in responses]
                return "\n".join([f"seed {seed}, step {len(done)}:", *done[-40:], *formatted])
    return None


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.conformance.v3access")
    parser.add_argument("--seeds", type=parse_seeds, default=range(5), help="A:B, or one seed")
    parser.add_argument("--steps", type=int, default=400)
    options = parser.parse_args()
    count = 0
    for seed in options.seeds:
        if (difference := compare(seed, options.steps, "etcd", "vard")) is not None:
            count += 1
            print(difference, end="\n\n", flush=True)
    print(f"{len(options.seeds)} seeds x {options.steps} steps: {count} differences")
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
