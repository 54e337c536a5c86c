"""Tests that `vardctl auth setup` ends in the same state from any beginning."""

import json

import pytest

from tests.harness.clients.vardctl import run_with_environment
from vard_http.embed import Server


def run(server, command, stdin=b""):
    return run_with_environment(["--endpoints", server.endpoint, *command.split()], {}, stdin=stdin)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("settings", "earlier"),
    [
        ({}, []),
        ({}, ["user add root:old", "user add --v3 root:old"]),
        ({}, ["user add root:pw", "auth enable"]),
        ({}, ["user add --v3 root:pw", "auth enable --v3"]),
        ({"enable_v2": False}, []),
        ({"v2_data": "v3:/v2"}, ["role add --v3 guest", "role grant --v3 guest --path /* --rw"]),
    ],
)
def test_only_users_have_access(settings, earlier):
    with Server(bcrypt_cost=4, **settings) as server:
        for command in (*earlier, *["-u root:pw auth setup --grant shop=/shop/*"] * 2):
            result = run(server, command)
            assert result.status == 0, result
        for api in ("--v2", "--v3"):
            assert run(server, f"{api} put /shop/k v").status != 0
        for api in ("--v3",) if settings else ("--v2", "--v3"):
            assert run(server, f"{api} -u root:pw user passwd shop", b"own\n").status == 0
            assert run(server, f"{api} -u shop:own put /shop/k v").status == 0
            assert run(server, f"{api} -u shop:own put /other v").status != 0
            assert run(server, f"{api} get /shop/k").status != 0


def test_bad_input_changes_nothing():
    with Server() as server:
        assert "needs a password" in run(server, "auth setup").err
        for grant in ("shop", "guest=/*", "shop=/a//b"):
            assert run(server, f"auth setup --grant {grant}", b"pw\n").status == 1
        assert run(server, "user list").out == run(server, "user list --v3").out == ""


def test_a_mistyped_password_does_not_become_that_of_v2():
    with Server(bcrypt_cost=4) as server:
        for command in ("user add --v3 root:pw", "auth enable --v3"):
            assert run(server, command).status == 0
        assert run(server, "-u root:typo auth setup").status != 0
        assert run(server, "-u root:pw auth setup").status == 0


@pytest.mark.parametrize("api", ["--v2", "--v3"])
@pytest.mark.parametrize("use", ["role grant ops --path /* --rw", "user grant ann --roles ops"])
def test_a_grant_does_not_take_over_another_role(api, use):
    with Server(bcrypt_cost=4) as server:
        for command in ("role add ops", "user add ann:pw", use):
            assert run(server, f"{api} {command}").status == 0
        assert "already has a role ops" in run(server, "auth setup --grant ops=/o/*", b"pw\n").err
        assert "ops" not in run(server, "user list").out + run(server, "user list --v3").out


@pytest.mark.parametrize(("api", "other"), [("--v2", "--v3"), ("--v3", "--v2")])
def test_access_that_remains_is_named(api, other):
    with Server(bcrypt_cost=4) as server:
        assert run(server, "role add --v3 guest").status == 0
        assert "role guest" in run(server, "auth setup --grant shop=/shop/*", b"pw\n").err
        for command in ("passwd", "remove"):
            assert other in run(server, f"-u root:pw {api} user {command} shop", b"new\n").err
        assert run(server, f"-u root:pw {other} user remove shop").err == ""


@pytest.mark.ci
@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_a_user_reads_and_restores_its_own_directory(api):
    with Server(bcrypt_cost=4) as server:
        run(server, "-u root:pw auth setup --grant shop=/shop/*")
        run(server, f"{api} -u root:pw user passwd shop", b"own\n")
        run(server, f"{api} -u root:pw put /shopping/k secret")

        def as_shop(command):
            return run(server, f"{api} -u shop:own {command}")

        index = json.loads(as_shop("-o json put /shop/k v").out)["node"]["modifiedIndex"]
        for command in ("ls", "ls -r", "tree", "dump", "history", "history -r", "find v --under"):
            result = as_shop(f"{command} /shop/")
            assert (result.status, "k" in result.out) == (0, True), (command, result)
        for selection in ("/shop/", "-r /shop"):
            assert as_shop("rm -r /shop/").status == 0
            for command in ("diff", "restore -y"):
                result = as_shop(f"{command} {selection}@{index}")
                assert (result.status, "/shop/k@" in result.out) == (0, True), (command, result)
            assert as_shop("get /shop/k").out == "v\n"
        for command in ("ls /shopping/", "history /", "diff /shopping/@1", "diff --prefix /shop@1"):
            result = as_shop(command)
            assert (result.status != 0, result.out) == (True, ""), command
