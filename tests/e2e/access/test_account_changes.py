"""A change of a v3 permission or password does what it says, or fails."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.clients.v3 import enable_auth, log_in, post_v3, to_base64
from tests.harness.servers.processes import start_server

pytestmark = pytest.mark.ci

RIGHTS = {"READ": {"read"}, "WRITE": {"write"}, "READWRITE": {"read", "write"}}
JWT = f"--auth-token=jwt,sign-method=HS256,priv-key={__file__}"


@pytest.mark.parametrize("flags", [[], [JWT]], ids=["simple", "jwt"])
def test_the_last_grant_on_a_range_decides_its_rights(flags):
    rng = random.Random(0)
    with start_server("vard", ["--bcrypt-cost=4", *flags]) as server:
        enable_auth(server)

        def as_root(path, **message):
            response = post_v3(server, path, token=log_in(server, "root"), **message)
            assert "error" not in response
            return response

        as_root("auth/role/add", name="granted")
        expected = {}
        for _ in range(30):
            key, end = to_base64(rng.choice("ab")), to_base64(rng.choice(("", "c", "d")))
            kind = rng.choice(list(RIGHTS))
            permission = {"permType": kind, "key": key, "range_end": end}
            as_root("auth/role/grant", name="granted", perm=permission)
            expected[key, end] = RIGHTS[kind]
            found = {}
            for stored in as_root("auth/role/get", role="granted")["perm"]:
                rights = found.setdefault((stored["key"], stored.get("range_end", "")), set())
                rights |= RIGHTS[stored.get("permType", "READ")]
            assert found == expected


@pytest.mark.parametrize("granted", [["WRITE"] * 8, ["READ", "WRITE"]])
def test_concurrent_grants_reduce_a_permission_unless_they_report_a_conflict(granted):
    def grant(kind, end):
        permission = {"permType": kind, "key": to_base64("a"), "range_end": to_base64(end)}
        return post_v3(server, "auth/role/grant", name=role, perm=permission).get("error")

    with start_server("vard") as server, ThreadPoolExecutor(8) as pool:
        for role in map(str, range(20)):
            post_v3(server, "auth/role/add", name=role)
            # The store finds only the first permission of a key, so it keeps the second one.
            for end in "bcd":
                grant("READWRITE", end)
            errors = set(pool.map(grant, granted, "c" * len(granted))) - {None}
            stored = post_v3(server, "auth/role/get", role=role)["perm"]
            of_range = [each for each in stored if each["range_end"] == to_base64("c")]
            kinds = {each.get("permType", "READ") for each in of_range}
            if errors and len(set(granted)) > 1:
                assert errors == {"etcdserver: revision of auth store is old"}
            else:
                assert not errors
                assert kinds in [{kind} for kind in granted]


@pytest.mark.parametrize("message", [{}, {"password": ""}, {"passwd": "misspelt"}])
def test_a_password_change_without_a_password_keeps_the_old_one(message):
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        enable_auth(server)
        token = log_in(server, "root")
        response = post_v3(server, "auth/user/changepw", token=token, name="root", **message)
        assert "the new password is empty" in response.get("error", "")
        assert "token" not in post_v3(server, "auth/authenticate", name="root", password="")
        assert log_in(server, "root")


@pytest.mark.parametrize(
    "message", [{}, {"password": ""}, {"passwd": "misspelt"}, {"options": {"no_password": False}}]
)
def test_a_user_who_is_added_without_a_password_cannot_log_in_until_one_is_set(message):
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        enable_auth(server)
        token = log_in(server, "root")
        assert "error" not in post_v3(server, "auth/user/add", token=token, name="new", **message)
        for password in ("", "misspelt"):
            response = post_v3(server, "auth/authenticate", name="new", password=password)
            assert "authentication failed" in response.get("error", "")
        post_v3(server, "auth/user/changepw", token=token, name="new", password="later")
        assert "token" in post_v3(server, "auth/authenticate", name="new", password="later")
