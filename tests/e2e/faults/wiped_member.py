"""Wipes a member behind a slow link under steady writes, and lets it rejoin. Needs root.

It fails if a request fails, if there is an election, or if kubeadm's probes would have fired.
"""

import argparse
import http.client
import os
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count

from tests.harness.clients.channels import open_channel
from tests.harness.servers.namespaces import SlowLink
from vard_http._protobuf import administration, messages
from vard_http._protobuf.protobuf import decode, encode

FLAGS = ("--auto-rejoin", f"--quota-backend-bytes={8 << 30}")
TXN_BYTES = 1 << 19
WRITES_PER_SECOND = 100

# kubeadm's probes. A single timeout is far from its threshold of eight.
PROBE_TIMEOUT_SECONDS = 15
STARTUP_SECONDS = 10 + 24 * 10


class Client:
    def __init__(self, server):
        address = server.endpoint.client_url.removeprefix("http://")
        self._channel = open_channel(address)

    def call(self, method, request, response_type=administration.Headed, timeout=5):
        call = self._channel.unary_unary(f"/etcdserverpb.{method}")
        return decode(response_type, call(encode(request), timeout=timeout))

    def status(self):
        return self.call("Maintenance/Status", messages.StatusRequest(), messages.StatusResponse)


def fill(client, mebibytes, value_bytes):
    def write(batch):
        keys = (b"/fill/%06d/%03d" % (batch, n) for n in range(TXN_BYTES // value_bytes))
        puts = [messages.PutRequest(key, os.urandom(value_bytes)) for key in keys]
        txn = messages.TxnRequest(success=[messages.RequestOp(request_put=put) for put in puts])
        client.call("KV/Txn", txn, timeout=30)

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(write, range((mebibytes << 20) // TXN_BYTES)))


def write_steadily(clients, stop):
    """Returns the seconds of each write. Raises if one fails."""
    latencies = []
    for number in count():
        started = time.monotonic()
        put = messages.PutRequest(b"/steady/%d" % (number % 1000), os.urandom(2000))
        clients[number % len(clients)].call("KV/Put", put)
        latencies.append(time.monotonic() - started)
        if stop.wait(1 / WRITES_PER_SECOND - latencies[-1]):
            break
    return latencies


def probe(server, path):
    connection = http.client.HTTPConnection("127.0.0.1", server.port, PROBE_TIMEOUT_SECONDS)
    with server.endpoint.namespace.entered(), closing(connection):
        connection.request("GET", path)
        return connection.getresponse().status == 200


def wait_until_ready(server):
    """Returns the seconds until /readyz passes, and those of the slowest /livez."""
    started = time.monotonic()
    slowest = 0
    time.sleep(3)  # kubeadm's first probe comes after 10 s.
    while not probe(server, "/readyz"):
        probed = time.monotonic()
        assert probe(server, "/livez"), server.log()
        slowest = max(slowest, time.monotonic() - probed)
        assert probed - started < STARTUP_SECONDS, server.log()
        time.sleep(0.2)
    return time.monotonic() - started, slowest


def run(link, servers, options):
    *near, victim = servers
    for server in servers:
        server.spawn()
    for server in servers:
        server.wait_ready()
    victim.terminate()
    shutil.rmtree(victim.directory / "data")
    clients = list(map(Client, near))
    fill(clients[0], options.mib, options.value_bytes)
    link.limit(options.mbit * 1_000_000)
    term = clients[0].status().raftTerm
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write_steadily, clients, stop)
        try:
            victim.spawn()
            seconds, slowest_probe = wait_until_ready(victim)
        finally:
            stop.set()
    latencies = sorted(writing.result())
    print(f"ready after {seconds:.0f} s, with {link.bytes_from(link.near) >> 20} MiB sent")
    print(f"slowest /livez: {slowest_probe:.2f} s")
    print(f"{len(latencies)} writes, the slowest in {latencies[-1]:.2f} s")
    status = Client(victim).status()
    assert (status.raftTerm, status.isLearner) == (term, False)
    request = administration.HashKVRequest(revision=status.header.revision)
    hashes = {
        client.call("Maintenance/HashKV", request, administration.HashKVResponse, 300).hash
        for client in (clients[0], Client(victim))
    }
    assert len(hashes) == 1
    print("no election, and equal hashes")


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.e2e.faults.wiped_member", description=__doc__
    )
    parser.add_argument("--mib", type=int, default=2048, help="the size of the values together")
    parser.add_argument("--value-bytes", type=int, default=8192, help="4096 or more")
    parser.add_argument("--mbit", type=int, default=100, help="the speed of the link")
    options = parser.parse_args()
    # gRPC starts its threads at the first channel, so they are all inside the namespace.
    with SlowLink() as link, link.members(2, 1, FLAGS) as servers, link.near.entered():
        run(link, servers, options)


if __name__ == "__main__":
    main()
