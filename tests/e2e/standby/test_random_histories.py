"""STANDBY_SEEDS=0:50 runs more histories. The etcd on the PATH is used, so any version can be."""

import os
import random
from contextlib import ExitStack

import pytest

from loadtest.link import Link
from tests.harness.clients.rpc import Rpc
from tests.harness.samples.etcd_histories import History, log_in
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.standby import (
    ETCD_FLAGS,
    await_equal,
    content,
    hidden_address,
    kill_command,
    succeeds,
)
from tests.harness.waiting import wait_until
from vard_http._protobuf import messages as pb
from vard_http.embed import Cluster

SEEDS = range(*map(int, os.environ.get("STANDBY_SEEDS", "0:1").split(":")))


class SourceHistory(History):
    def _alarm(self):
        """A standby does not copy alarms. This deletes, puts and deletes in one revision."""
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(b"x", b"\0"))
        puts = [pb.RequestOp(request_put=pb.PutRequest(b"x%d" % n)) for n in range(6)]
        if self._rng.random() < 0.5:
            return "KV/Txn", pb.TxnRequest(success=puts)
        return "KV/Txn", pb.TxnRequest(success=[delete, puts[0], delete])

    def _operation(self, depth):
        # In etcd 3.4.23 and 3.5.1, a read that is rejected fails the transaction only on the
        # member that received it. The others apply its writes, so the source itself diverges.
        operation = super()._operation(depth)
        if operation.request_range:
            return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(b"absent"))
        return operation

    def compact_all(self):
        self._rpc.metadata = log_in(self._rpc, "root")
        self.send("KV/Put", pb.PutRequest(b"last"))
        self.send("KV/Compact", pb.CompactionRequest(self._revision, physical=True))

    def _committing(self):
        # Versions of etcd differ in what they keep of a deletion at the compacted revision.
        method, request = super()._committing()
        return self._write() if method == "KV/Compact" else (method, request)


def leader_of(cluster):
    """Reads the metrics, because without v2 the other ways to ask need a login."""
    for server in cluster.servers:
        with server.connect() as connection:
            if b"\netcd_server_is_leader 1" in connection.request("GET", "/metrics").body:
                return server
    return None


@pytest.mark.usefixtures("as_etcd_3_6")
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def test_the_copy_is_exact_after_every_fault_and_after_the_takeover(kind, seed):
    rng = random.Random(seed)
    with ExitStack() as stack:
        flags = [*ETCD_FLAGS, stack.enter_context(hidden_address())]
        source = stack.enter_context(running_cluster(kind, 3, flags))
        links = [stack.enter_context(Link(server.port)) for server in source.servers]
        first = source.servers[0]
        history = SourceHistory(stack.enter_context(Rpc(first)), rng)
        history.add_accounts()
        history.run(20, commits=False)
        urls = [link.url for link in links]
        standby = Cluster(standby_of=urls, standby_user="root:secret", snapshot_count=20)
        stack.enter_context(standby)

        def write():
            history.run(rng.randrange(10, 30), commits=True)

        def cut(*meanwhile):
            for link in links:
                link.is_cut = True
            for step in meanwhile:
                step()
            for link in links:
                link.is_cut = False

        def kill(*members):
            for member in members:
                member.kill()
            write()
            for member in members:
                member.start()

        faults = [
            lambda: cut(write),
            lambda: cut(write, history.compact_all, write),
            lambda: kill(standby.leader),
            lambda: kill(*standby),
            lambda: wait_until(lambda: leader_of(source)).restart(),
            history.compact_all,
        ]
        for number, fault in enumerate(rng.sample(faults, len(faults))):
            fault()
            write()
            if number % 2:
                await_equal(first, *standby)

        write()
        expected = content(first)
        succeeds(
            standby,
            "standby",
            "takeover",
            "-y",
            "--source-direct",
            "--stop-source",
            kill_command(*source.servers),
        )
        for member in standby:
            assert content(member) == expected
