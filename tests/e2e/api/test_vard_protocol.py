"""Tests of vard's client protocol over TCP, including retries across leader failures."""

import contextlib
import random
import socket
import struct
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.clients.v2 import get, value_of, wait_converged, write
from tests.harness.clients.vard import VardClient, send_to_leader
from tests.harness.clients.wire import ConnectionEnded
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.ports import PortLease, lease_port
from tests.harness.servers.process_stats import memory_bytes
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.secure import Authority
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.servers.transfers import cluster_created_by, only, run
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until


class VardCluster(Cluster):
    """A VardCluster also serves vard's protocol, on `ports`."""

    def __init__(self, size: int, *flags: str) -> None:
        super().__init__("vard", size)
        self._leases: dict[Server, PortLease] = {each: lease_port() for each in self.servers}
        for server, lease in self._leases.items():
            url = f"--listen-vard-urls=tcp://127.0.0.1:{lease.port}"
            server.extra_flags = (url, *flags)

    @property
    def ports(self) -> list[int]:
        return [self.port_of(server) for server in self.servers]

    def port_of(self, server: Server) -> int:
        return self._leases[server].port

    def close(self) -> None:
        super().close()
        for lease in self._leases.values():
            lease.release()


@contextlib.contextmanager
def vard_cluster(size: int, *flags: str) -> Iterator[VardCluster]:
    cluster = VardCluster(size, *flags)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.close()


@pytest.fixture(scope="module")
def single() -> Iterator[VardCluster]:
    with vard_cluster(1, "--snapshot-count=100") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def three() -> Iterator[VardCluster]:
    with vard_cluster(3, STABLE_LEADER, "--snapshot-count=100") as cluster:
        yield cluster


@pytest.fixture
def fast_failover() -> Iterator[VardCluster]:
    """Yields three members with the default election timeout."""
    with vard_cluster(3, "--snapshot-count=100") as cluster:
        yield cluster


@pytest.mark.smoke
def test_both_protocols_see_the_same_keys(single: VardCluster) -> None:
    server = only(single)
    with VardClient(single.ports[0]) as client:
        assert client.request("0 PUT both/a 1 -") == "Response 0 both/a 1 -"
        assert value_of(server, "both/a") == "1"
        write(server, "both/a", "2")
        assert client.request("1 CAS both/a 2 3") == "Response 1 both/a 3 2"
        write(server, "both/a", "two words")
        assert client.request("2 GET both/a - -").startswith("Error 2 both/a: ")
        assert client.request("3 PUT both x -").startswith("Error 3 both: ")
        assert client.request("4 GET both - -") == "Response 4 both - -"
    event = get(server, "/v2/keys/both?wait=true&recursive=true&waitIndex=4").body
    assert event.startswith(b'{"action":"set","node":{"key":"/both/a","value":"1"')


def test_a_retry_gets_the_same_response_after_restarts_and_snapshots(single: VardCluster) -> None:
    server = only(single)
    (port,) = single.ports
    client = uuid.uuid4().hex
    first = send_to_leader([port], client, "7 CAS once - 1")
    assert first == "Response 7 once 1 -"
    for number in range(2):
        if number == 1:
            for each in range(120):
                write(server, "filler", str(each))
            wait_until(lambda: "snapshot taken" in server.log(), "a snapshot")
        server.restart()
        write(server, "once", f"other{number}")
        assert send_to_leader([port], client, "7 CAS once - 1") == first
        assert value_of(server, "once") == f"other{number}"


def test_a_backup_includes_the_cached_responses(single: VardCluster, tmp_path: Path) -> None:
    client = uuid.uuid4().hex
    first = send_to_leader(single.ports, client, "3 PUT backed x -")
    write(only(single), "backed", "later")
    run("backup", "--endpoint", only(single).endpoint.client_url, tmp_path / "backup")
    with cluster_created_by(1, "restore", tmp_path / "backup") as restored:
        server = only(restored)
        lease = lease_port()
        server.extra_flags = (f"--listen-vard-urls=tcp://127.0.0.1:{lease.port}",)
        server.restart()
        assert send_to_leader([lease.port], client, "3 PUT backed x -") == first
        assert value_of(server, "backed") == "later"
        lease.release()


@pytest.mark.smoke
def test_followers_respond_not_leader(three: VardCluster) -> None:
    leader = three.leader()
    for server in three.servers:
        with VardClient(three.port_of(server)) as client:
            response = client.request("5 GET a - -")
        assert response == ("Response 5 a - -" if server is leader else "NotLeader 5")


def test_exactly_one_concurrent_compare_and_swap_wins(three: VardCluster) -> None:
    port = three.port_of(three.leader())

    def race(number: int) -> list[str]:
        with VardClient(port) as client:
            return [client.request(f"{n} CAS race{n} - w{number}") for n in range(20)]

    with ThreadPoolExecutor(8) as executor:
        responses = list(executor.map(race, range(8)))
    for n in range(20):
        won = {response[n] for response in responses if response[n].endswith(" -")}
        assert len(won) == 1
        (winner,) = won
        value = winner.split()[3]
        lost = [response[n] for response in responses if response[n] not in won]
        assert lost == [f"Response {n} race{n} {value} {value}"] * 7


def test_increments_are_exact_though_leaders_are_killed(fast_failover: VardCluster) -> None:
    """Each client increments its own counter, and retries on any member until it gets a
    response."""
    stop = threading.Event()
    counts: dict[str, int] = {}
    wrong: list[str] = []

    def count(name: str) -> None:
        client = uuid.uuid4().hex
        number = 0
        while not stop.is_set():
            old = f"v{number}" if number else "-"
            response = send_to_leader(
                fast_failover.ports, client, f"{number} CAS {name} {old} v{number + 1}"
            )
            if response != f"Response {number} {name} v{number + 1} {old}":
                wrong.append(response)
            number += 1
            counts[name] = number

    threads = [threading.Thread(target=count, args=(f"counter{n}",)) for n in range(4)]
    for thread in threads:
        thread.start()
    try:
        for enough in (60, 120):
            wait_until(lambda enough=enough: sum(counts.values()) > enough, "progress")
            leader = fast_failover.leader()
            leader.kill()
            leader.start()
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert wrong == []
    wait_converged(fast_failover.servers)
    for name, number in counts.items():
        assert value_of(fast_failover.leader(), name) == f"v{number}"


def random_request(rng: random.Random, key: str, old: str) -> tuple[str, str]:
    """Returns a request without its number, and the value that it leaves in place of `old`."""
    new = f"v{rng.getrandbits(32)}"
    expected = rng.choice([old, old, "other"])
    choices = [
        (f"GET {key} - -", old),
        (f"PUT {key} {new} -", new),
        (f"DEL {key} - -", "-"),
        (f"CAS {key} {expected} {new}", new if expected == old else old),
    ]
    if expected != "-":
        choices.append((f"CAD {key} {expected} -", "-" if expected == old else old))
    return rng.choice(choices)


def follow_model(ports: list[int], seed: int, stop: threading.Event, done: list[int]) -> None:
    """Sends random requests for a key of its own, and repeats or abandons them at random."""
    rng = random.Random(seed)
    client, key, value = uuid.uuid4().hex, f"k{seed}", "-"
    number = 0
    while not stop.is_set():
        number += 1
        request, after = random_request(rng, key, value)
        expected = f"Response {number} {key} {after} {value}"
        with (
            contextlib.suppress(OSError, ConnectionEnded),
            VardClient(rng.choice(ports), client, timeout=rng.choice([0.002, 3])) as connection,
        ):
            response = connection.request(f"{number} {request}")
            if response == f"NotLeader {number}":
                continue  # The next response shows it if the request was applied all the same.
            assert response == expected
        for _ in range(rng.randint(1, 2)):
            assert send_to_leader(ports, client, f"{number} {request}") == expected
        value = after
        done.append(seed)


def test_random_requests_are_applied_once_under_faults(fast_failover: VardCluster) -> None:
    rng = random.Random(1)
    stop = threading.Event()
    done: list[int] = []
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(follow_model, fast_failover.ports, n, stop, done) for n in range(4)]

        def wait_for_requests(count: int) -> None:
            enough = len(done) + count
            wait_until(lambda: len(done) > enough or any(c.done() for c in clients), "progress")

        try:
            for fault, repair in [("kill", "start"), ("pause", "resume")] * 3:
                wait_for_requests(rng.randint(20, 60))
                leader = fast_failover.leader()
                getattr(leader, fault)()
                wait_for_requests(4)
                getattr(leader, repair)()
            wait_for_requests(20)
        finally:
            stop.set()
    for client in clients:
        client.result()


def test_a_retry_on_a_new_leader_is_not_applied_again(three: VardCluster) -> None:
    client = uuid.uuid4().hex
    leader = three.leader()
    with VardClient(three.port_of(leader), client) as lost:
        lost.send("9 CAS onceonly - x")
        wait_until(lambda: value_of(leader, "onceonly") == "x", "the write")
    leader.kill()
    assert send_to_leader(three.ports, client, "9 CAS onceonly - x") == "Response 9 onceonly x -"
    leader.start()
    wait_converged(three.servers)


def test_a_deposed_leader_responds_not_leader_when_it_resumes(three: VardCluster) -> None:
    leader = three.leader()
    with VardClient(three.port_of(leader)) as client:
        assert client.request("0 PUT asleep 0 -") == "Response 0 asleep 0 -"
        leader.pause()
        client.send("1 PUT asleep 1 -")
        others = [server for server in three.servers if server is not leader]
        retry = send_to_leader(
            [three.port_of(each) for each in others], client.client, "2 GET a - -"
        )
        assert retry == "Response 2 a - -"
        leader.resume()
        assert client.read() == "NotLeader 1"
    assert value_of(others[0], "asleep", quorum=True) == "0"


def frame(payload: bytes) -> bytes:
    """Returns the payload after its length, which is four bytes in little-endian order."""
    return len(payload).to_bytes(4, "little") + payload


def garbage() -> list[bytes]:
    """Returns inputs that violate the protocol, before or after a valid client ID."""
    client_id = frame(uuid.uuid4().hex.encode())
    tls_client_hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(200)
    largest_length = b"\xff" * 4
    return [
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        tls_client_hello,
        largest_length * 25_000,
        client_id + largest_length,
        client_id + frame(b"junk"),
        client_id + frame(b"99999999999999999999 GET a - - "),
        client_id + frame(b"1 GET a - -") + frame(b"") * 50_000,
    ]


def test_garbage_closes_its_connection_and_nothing_else(single: VardCluster) -> None:
    port = single.ports[0]
    with VardClient(port) as bystander:
        for data in garbage():
            for reset in (False, True):
                with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as sender:
                    with contextlib.suppress(ConnectionError):
                        sender.sendall(data)
                    if reset:
                        linger = struct.pack("ii", 1, 0)
                        sender.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                    else:
                        with contextlib.suppress(ConnectionError):
                            while sender.recv(1 << 16):
                                pass
        assert bystander.request("1 GET a - -") == "Response 1 a - -"
    assert only(single).alive


def test_a_client_that_never_reads_uses_little_memory(single: VardCluster) -> None:
    server = only(single)
    (port,) = single.ports
    value = "x" * 60_000
    with VardClient(port) as client:
        assert client.request(f"0 PUT large {value} -") == f"Response 0 large {value} -"
    before = memory_bytes(server)
    with VardClient(port) as stalled:
        request = b"".join(frame(b"%d GET large - -" % number) for number in range(20_000))
        stalled.socket.settimeout(1)
        with pytest.raises(TimeoutError):
            stalled.socket.sendall(request * 20)
        with VardClient(port) as other:
            assert other.request("0 GET none - -") == "Response 0 none - -"
    assert memory_bytes(server) - before < 64 << 20


def test_the_vard_port_uses_the_client_tls_settings(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("server", "127.0.0.1")
    lease = lease_port()
    flags = [f"--listen-vard-urls=tls://127.0.0.1:{lease.port}", *authority.client_flags(pair)]
    with start_server("vard", flags):
        with VardClient(lease.port, tls=authority.client()) as client:
            assert client.request("0 PUT a x -") == "Response 0 a x -"
        with VardClient(lease.port) as plain, pytest.raises(ConnectionEnded):
            plain.request("0 GET a - -")
    lease.release()
