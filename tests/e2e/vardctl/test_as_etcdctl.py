"""Tests that run the same command lines with etcdctl and vardctl (v2 contract 18).

The commands of a table run in order, each client against its own fresh member. Exit status, stdout
and stderr must be equal, apart from the intended differences that `comparable` removes.
"""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.e2e.compat.comparison import (
    STABLE_LEADER,
    ServerPairs,
    assert_same_outcome,
    cluster_pair,
    table_steps,
)
from tests.e2e.compat.etcdctl import Etcdctl, Outcome, Step, Watch, ctl
from tests.e2e.compat.etcdctl_commands import (
    AUTH,
    KEYS,
    MEMBER,
    THREE_MEMBERS,
    UNREACHABLE,
    WATCHES,
)
from tests.e2e.vardctl.vardctl import Vardctl, VardctlProcess, comparable
from tests.harness.servers.membership import NO_RECONFIG_CHECK
from tests.harness.servers.processes import start_server

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

# These steps exercise the parsing rules of Go's flag package and urfave/cli.
FLAGS: list[Step] = [
    ctl("-debug=false -output simple set x 1"),
    ctl("set x -5"),
    ctl("set x -- -7"),
    ctl("set -- x -7"),
    ctl("set x 5 --ttl 0x384"),
    ctl("set x --ttl 900 5"),
    ctl("set x 5 -ttl=900 -ttl=900"),
    ctl("set x 5 --ttl=1_0_0"),
    ctl("set x 5 --ttl=9223372036854775808"),
    ctl("mk - dash"),
    ctl("get -"),
    ctl("get -bad x"),
    ctl("get x -q -sort"),
    ctl("get ---x"),
    ctl("get --=x"),
    ctl("ls / -p -r --sort"),
    ctl("ls -pr"),
    ctl("ls -p=false --sort"),
    ctl("ls -p=x"),
    ctl("watch --forever -f x"),
    ctl("-o"),
    ctl("--timeout 1 get x"),
    ctl("--timeout 0 get x"),
    ctl("--timeout 1m0.5s get x"),
    ctl("--debug=maybe get x"),
    ctl("get -help"),
    ctl("user help add"),
    ctl("user --bad"),
    ctl("user add -x"),
    ctl("help none"),
    ctl("mk dir/a 1"),
    ctl("get dir/../x"),
    ctl("get dir/./a/"),
    ctl("get ''"),
    ctl(f"--endpoints {UNREACHABLE} --no-sync mk x 1"),
    ctl(f"--endpoints {UNREACHABLE} --no-sync member list"),
    ctl(f"--endpoints {UNREACHABLE} --no-sync member remove 1"),
    ctl(f"--endpoints {UNREACHABLE} --no-sync user list"),
    ctl(f"--endpoints {UNREACHABLE} --no-sync watch x"),
    ctl("member add n2 ftp://a:1"),
    ctl("member add n2 http://a"),
    ctl("member add n2 http://a:1/x"),
    ctl("member add n2 http://a:x"),
]

# etcdctl ignores a word of these, which vardctl rejects.
STRICTER = [ctl("-o wrong get foo"), ctl("-o json set --ttl -1 negative x")]

# There are only two tables, because each needs its own servers, which are slow to start.
TABLES = {
    "all": [*(step for step in KEYS if step not in STRICTER), *FLAGS, *AUTH, *MEMBER],
    "watches": WATCHES,
}

# This sample of every kind of command runs against etcd itself.
ON_ETCD: list[Step] = [
    ctl("set foo bar"),
    ctl("-o json set --ttl 900 --swap-with-value bar foo baz"),
    ctl("-o extended get --quorum foo"),
    ctl("mk foo again"),
    ctl("mk --in-order dir a"),
    ctl("ls --sort --recursive -p"),
    ctl("-o json ls --sort"),
    ctl("rm --with-index 1 foo"),
    Watch(ctl("watch --recursive /"), (ctl("update foo new"),)),
    ctl("member list"),
    ctl("cluster-health"),
    ctl("member update '{id:default}' http://127.0.0.1:7"),
    ctl("user add root:pw"),
    ctl("role add readers"),
    ctl("role grant readers --path '/r/*' --read"),
    ctl("auth enable"),
    ctl("-u root:pw role get readers"),
    ctl("-u root:no user list"),
    ctl("-u root:pw auth disable"),
    ctl("rm -r dir"),
]


@pytest.fixture(scope="module")
def servers() -> Iterator[ServerPairs]:
    with closing(ServerPairs(("vard", "vard"))) as pairs:
        yield pairs


@pytest.mark.parametrize(("table", "step"), table_steps(TABLES), ids=str)
def test_command_matches_etcdctl(servers: ServerPairs, table: str, step: Step) -> None:
    theirs, ours = servers.for_table(table)
    assert_same_outcome((Etcdctl([theirs]), Vardctl([ours])), step, comparable)


def test_commands_match_etcdctl_against_etcd() -> None:
    with start_server("etcd") as theirs, start_server("etcd") as ours:
        for step in ON_ETCD:
            assert_same_outcome((Etcdctl([theirs]), Vardctl([ours])), step, comparable)


def test_commands_match_etcdctl_on_three_members_and_after_a_kill() -> None:
    with cluster_pair(3, [*STABLE_LEADER, NO_RECONFIG_CHECK], ("vard", "vard")) as (theirs, ours):
        clients = Etcdctl(theirs.servers), Vardctl(ours.servers)
        for command in THREE_MEMBERS:
            assert_same_outcome(clients, command, comparable)
        ours.servers[1].kill()
        clients = Etcdctl(ours.servers), Vardctl(ours.servers)
        for command in (ctl("get --quorum=false none"), ctl("cluster-health", any_order=True)):
            # The output can differ until the other members have detected the death.
            assert_same_outcome(clients, command, comparable, retry=True)


def test_subprocess_reads_arguments_stdin_and_environment(servers: ServerPairs) -> None:
    _, ours = servers.for_table("watches")
    vardctl = VardctlProcess([ours])
    assert vardctl.run(ctl("set piped", "grüße\n")) == Outcome(0, ("grüße\n", "\n"), ())
    failed = vardctl.run(ctl("get none"))
    assert (failed.status, failed.stdout) == (4, ())
    assert failed.stderr[0].startswith("Error:  100: Key not found (/none)")
