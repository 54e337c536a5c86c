"""Tests that `vardctl auth setup` ends in the same state from any beginning."""

import json
from contextlib import ExitStack
from unittest import mock

import pytest

from tests.harness.clients import vardctl
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.processes import Endpoint
from tests.harness.servers.processes import Server as Process
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._vardctl.commands.cluster import auth_passwd
from vard_http._vardctl.session import locate
from vard_http.client import v3
from vard_http.client.v3 import maintenance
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
def test_no_access_is_taken_away_in_one_api_by_default():
    commands = (
        "user passwd shop",
        "role revoke shop --path /shop/* --rw",
        "user revoke shop --roles shop",
        "role remove shop",
        "user remove shop",
    )
    with Server(bcrypt_cost=4) as server:
        assert run(server, "-u root:pw auth setup --grant shop=/shop/*").status == 0
        for command in commands:
            refused = run(server, f"-u root:pw {command}", b"new\n")
            assert (refused.status, "each have" in refused.err) == (1, True), command
            for api in ("--v2", "--v3"):
                assert run(server, f"-u root:pw {api} {command}", b"new\n").status == 0, command
        for command in ("user add ann:pw", "user remove ann", "user add bob:pw"):
            assert run(server, f"-u root:pw {command}").status == 0
        assert run(server, "-u root:pw --v3 user passwd root", b"other\n").status == 0
        assert "could not be asked" in run(server, "-u root:pw user remove bob").err
        assert run(server, "-u root:pw --v2 user remove bob").status == 0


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
            for command in ("diff", "undo -y"):
                result = as_shop(f"{command} {selection}@{index}")
                assert (result.status, "/shop/k@" in result.out) == (0, True), (command, result)
            assert as_shop("get /shop/k").out == "v\n"
        for command in ("ls /shopping/", "history /", "diff /shopping/@1", "diff --prefix /shop@1"):
            result = as_shop(command)
            assert (result.status != 0, result.out) == (True, ""), command


@pytest.mark.ci
@pytest.mark.parametrize(("api", "other"), [("v2", "v3"), ("v3", "v2")])
@pytest.mark.parametrize(
    "command",
    ["role revoke shop --path /shop/k --rw", "role remove shop", "user revoke shop --roles shop"],
)
def test_taking_access_away_names_what_the_other_api_grants(api, other, command):
    with Server(bcrypt_cost=4) as server:
        assert run(server, "-u root:pw auth setup --grant shop=/shop/k").status == 0
        first = run(server, f"-u root:pw --{api} {command}")
        assert first.status == 0
        assert f"In {other}, the role shop may read /shop/k, and write /shop/k" in first.err
        last = run(server, f"-u root:pw --{other} {command}")
        assert (last.status, last.err) == (0, "")


@pytest.mark.parametrize(("api", "other"), [("v2", "v3"), ("v3", "v2")])
def test_enabling_one_api_leaves_nothing_open(api, other):
    with Server(bcrypt_cost=4) as server:
        assert run(server, f"--{api} user add root:").status == 1
        assert run(server, f"--{api} user add root:pw").status == 0
        assert run(server, f"--{api} auth enable").err == ""
        for each in (api, other):
            assert run(server, f"-u root:pw --{each} put /k v").status == 0
            assert run(server, f"-u root:typo --{each} get /k").status != 0
            assert run(server, f"--{each} get /k").status != 0
        assert f"{other} admits only {api}'s root" in run(server, f"--{other} put /k v").err
        assert run(server, f"-u root:pw --{other} auth status").out == "Authentication Disabled\n"


@pytest.mark.parametrize(("api", "other"), [("v2", "v3"), ("v3", "v2")])
def test_an_api_can_be_left_open_on_purpose(api, other):
    with Server(bcrypt_cost=4, unauthenticated_api=other) as server:
        for command in ("user add root:pw", "auth enable"):
            assert run(server, f"--{api} {command}").status == 0
        assert run(server, f"--{other} put /k v").status == 0
        assert run(server, f"--{api} put /k v").status != 0


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_revoking_what_a_role_lacks_shows_what_it_has(api):
    with Server() as server:
        for command in ("role add shop", "role grant shop --path /shop/* --rw"):
            assert run(server, f"{api} {command}").status == 0
        result = run(server, f"{api} role revoke shop --path /shop/ --rw")
        assert (result.status, "may read /shop/*" in result.err) == (1, True)


@pytest.fixture
def only_the_second_serves_v2():
    endpoints = [Endpoint(f"n{number}") for number in (1, 2, 3)]
    members = ",".join(f"{each.name}={each.peer_url}" for each in endpoints)
    with ExitStack() as stack:
        servers = []
        for each in endpoints:
            flags = ["--bcrypt-cost=4", f"--enable-v2={each.name == 'n2'}"]
            server = Process("vard", each, initial_cluster=members, members=3, extra_flags=flags)
            servers.append(stack.enter_context(server))
            server.spawn()
        for server in servers:
            server.wait_ready(TIMEOUT_SECONDS, fresh=True)
        yield servers


@pytest.mark.ci
def test_v2_is_protected_although_the_endpoint_does_not_serve_it(only_the_second_serves_v2):
    first, second, _ = only_the_second_serves_v2
    result = vardctl.run(first, "-u", "root:pw", "auth", "setup")
    assert (result.status, result.err) == (0, "")
    assert "Insufficient credentials" in vardctl.run(second, "set", "/k", "v").err


@pytest.mark.ci
def test_v2_is_protected_on_a_member_that_was_down(only_the_second_serves_v2):
    first, second, _ = only_the_second_serves_v2
    second.kill()
    wait_until(lambda: vardctl.run(first, "put", "--v3", "k", "v").status == 0, "a leader serves")
    assert vardctl.run(first, "-u", "root:pw", "auth", "setup").status == 0
    second.spawn()
    wait_until(lambda: "only v3's root" in vardctl.run(second, "get", "/k").err, "it has caught up")


def test_a_member_that_has_not_started_leaves_the_endpoint_in_use():
    with Server() as server:
        learner = Endpoint("learner")
        assert run(server, f"member add --learner learner {learner.peer_url}").status == 0
        named = server.endpoint.replace("127.0.0.1", "localhost")
        with v3.Client(named) as client:
            assert client.sync() == (named,)
            members = locate(client, client.call(maintenance.members()))
        assert [url for member in members for url in member.client_urls] == [named]


@pytest.mark.ci
def test_an_endpoint_that_may_be_a_balancer_stands_for_none_of_several_members(
    only_the_second_serves_v2,
):
    urls = [server.endpoint.client_url for server in only_the_second_serves_v2]
    with v3.Client(urls[0].replace("127.0.0.1", "localhost")) as client:
        assert set(client.sync()) == set(urls)


@pytest.mark.ci
def test_access_through_another_member_is_named(only_the_second_serves_v2):
    first, _, _ = only_the_second_serves_v2

    def notes(command):
        result = vardctl.run(first, "-u", "root:pw", *command.split())
        assert result.status == 0, result
        return result.err

    notes("auth setup --grant shop=/shop/*")
    assert "In v2, the role shop may read" in notes("--v3 role revoke shop --path /shop/* --rw")
    assert "v2 has the user shop" in notes("--v3 user remove shop")


@pytest.mark.parametrize("api", ["--v2", "--v3"])
@pytest.mark.parametrize("open_api", ["none", "v2"])
def test_what_the_guest_role_allows_is_named(api, open_api):
    with Server(bcrypt_cost=4, unauthenticated_api=open_api) as server:
        for each in ("--v2", "--v3"):
            for command in ("user add root:pw", "auth enable", "role add shop"):
                assert run(server, f"-u root:pw {each} {command}").status == 0
        assert run(server, "-u root:pw --v2 role grant guest --path /* --rw").status == 0
        result = run(server, f"-u root:pw {api} role remove shop")
        assert result.status == 0
        if open_api == "v2":
            assert "the role guest may read /*, and write /*" in result.err
        else:
            assert "guest" not in result.err
            assert run(server, "-u root:pw --v2 role grant guest --path /a --read").status == 0
            assert run(server, f"-u root:pw {api} role add shop").status == 0
            result = run(server, f"-u root:pw {api} role remove shop")
            assert "the role guest may read /a, and write nothing" in result.err


def test_a_user_without_a_password_is_added_only_on_request():
    with Server(bcrypt_cost=4) as server:
        assert "--no-password" in run(server, "--v3 user add robot:").err
        for command in ("--v2 user add robot", "--v3 user add robot:pw"):
            assert run(server, f"{command} --no-password").status == 1
        assert run(server, "--v3 user add robot --no-password").out == "User robot created\n"
        assert run(server, "-u root:pw auth setup --grant robot=/r/*").status == 0
        assert "no password user" in run(server, "--v3 -u robot: get /r/k").err


ROOT_IN_BOTH = ["user add root:old", "user add --v3 root:old"]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("settings", "earlier"),
    [
        ({}, ["auth setup"]),
        ({}, [*ROOT_IN_BOTH, "auth enable"]),
        ({}, [*ROOT_IN_BOTH, "auth enable --v3"]),
        ({}, ["user add root:old", "auth enable"]),
        ({"enable_v2": False}, ["auth setup"]),
        ({"v2_data": "v3:/v2"}, ["auth setup"]),
    ],
)
def test_roots_password_changes_in_both_apis_also_after_an_interruption(settings, earlier):
    with Server(bcrypt_cost=4, **settings) as server:
        for command in earlier:
            assert run(server, f"-u root:old {command}").status == 0
        assert run(server, "-u root:wrong auth passwd", b"other\n").status
        # This ends the command after its first change, when it reports that.
        with mock.patch.object(auth_passwd, "echo", side_effect=KeyboardInterrupt):
            assert run(server, "-u root:old auth passwd", b"new\n").status
        for login, password in (("old", b"new\n"), ("new", b"last\n")):
            result = run(server, f"-u root:{login} auth passwd", password)
            assert result.status == 0, result
        for api in ("--v3", "--v2") if settings.get("enable_v2", True) else ("--v3",):
            run(server, f"-u root:last auth enable {api}")
            assert run(server, f"-u root:last user list {api}").status == 0
            assert run(server, f"-u root:new user list {api}").status
