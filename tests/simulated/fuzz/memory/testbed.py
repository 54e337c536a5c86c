"""Runs a whole member in the test's event loop, whose clock the test can advance."""

import asyncio
import contextlib
from unittest import mock

from tests.harness.in_process.v3_api import run_loop
from tests.harness.servers.ports import lease_port
from tests.harness.waiting import until
from tests.simulated.fuzz.memory.calls import FORM, LEASE, Call, put, rpc
from tests.simulated.fuzz.memory.clients import Grpc, Http1
from vard_http._api.http import handler
from vard_http._config.loading import load
from vard_http._protobuf import messages as pb
from vard_http._server.member import Member

VALUE_BYTES = 600_000


class Testbed:
    def __init__(self, member, make_protocol):
        self.member = member
        self.skipped_seconds = 0
        self._make_protocol = make_protocol

    def connect(self, client_type=Grpc):
        return client_type(self._make_protocol())

    async def execute(self, call):
        client = self.connect(Http1)
        await client.start(call)
        await until(lambda: client.status)
        assert client.status in (200, 201)
        client.close()

    async def fill(self):
        value = b"v" * VALUE_BYTES
        await self.execute(put(b"large", value))
        await self.execute(put(b"held/1", value))
        await self.execute(Call(b"PUT", b"/v2/keys/large", b"value=" + value, FORM))
        grant = pb.LeaseGrantRequest(ID=LEASE, TTL=100_000)
        await self.execute(rpc("etcdserverpb.Lease/LeaseGrant", grant))

    async def settle(self):
        """Lets the member finish the reads and writes that it has accepted."""
        for _ in range(2):
            await run_loop(25)
            confirmed = asyncio.get_running_loop().create_future()
            self.member.replica.requests.read(confirmed.set_result)
            await confirmed
        await self.finish_disk_reads()

    async def finish_disk_reads(self):
        """Runs the loop until scans have ended or wait for their clients, not for the disk."""
        replica = self.member.replica
        reader = replica.storage.reader
        while True:
            idle = asyncio.Event()
            replica.disk.offload(lambda: None, idle.set)
            submitted = reader._submitted
            await idle.wait()
            await run_loop(25)
            if reader._submitted == submitted:
                return

    async def advance(self, seconds, step=1):
        for _ in range(round(seconds / step)):
            self.skipped_seconds += step
            await run_loop(5)

    @contextlib.contextmanager
    def without_consensus(self):
        """Makes writes, linearizable reads and rejections wait, as during an election."""
        raft_loop = self.member.replica.raft_loop
        raft_loop.stopped = True
        try:
            yield
        finally:
            raft_loop.stopped = False
            raft_loop._scheduler.scheduled = False
            self.member.replica.scheduler.schedule()


@contextlib.asynccontextmanager
async def running(directory, *flags):
    port = lease_port()
    peer_url = f"http://127.0.0.1:{port.port}"
    arguments = [
        f"--data-dir={directory}/data",
        f"--listen-peer-urls={peer_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster=default={peer_url}",
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--enable-v2",
        "--bcrypt-cost=4",
        "--max-txn-ops=2000",
        "--unsafe-no-fsync",
    ]
    config = load([*arguments, *flags], {})
    loop = asyncio.get_running_loop()
    real_time = loop.time
    with mock.patch.object(handler, "serve", wraps=handler.serve) as serve:
        async with Member(config, may_be_called=False) as member:
            bed = Testbed(member, serve.call_args.args[1])
            loop.time = lambda: real_time() + bed.skipped_seconds
            await until(lambda: member.replica.cluster.version)
            await bed.fill()
            yield bed
    port.release()
