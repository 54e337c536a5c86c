"""Tests of for the vard bugs V1 to V8 of Fonseca et al. (EuroSys 2017).

vard is Verdi's key-value store. None of the bugs was in its verified protocol; all were in the
unverified shim that handles parsing, files and sockets.
"""

import asyncio
import errno
import os
import re
import shutil
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import quote_from_bytes

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.in_process.http_api import listening, make_service, running_replica
from tests.harness.in_process.peer import Server
from tests.harness.in_process.raft import THREE, drain_ready, leader, server
from tests.harness.in_process.replicas import put
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from tests.simulated.fuzz.http_connection import drive
from tests.simulated.known_bugs.crashes import Crashes, after_restart, values
from tests.simulated.known_bugs.members import GET, send_raw, single_member, write
from vard_http._peer.outbound import MAX_BUFFER_BYTES
from vard_http._storage import StorageError, open_storage
from vard_http.raft import NORMAL, AnyMessage, AppendEntries, Entry, Raft
from vard_http.raft.progress import MAX_INFLIGHT_MESSAGES

pytestmark = pytest.mark.ci

MIB = 1 << 20
FRAME = 24 + 4096


async def test_v1_a_malformed_request_crashes_the_server(caplog: pytest.LogCaptureFixture) -> None:
    """Fonseca et al., V1; uwplse/verdi#42, verdi-raft#54: a write to a closed socket.

    Here: any untrusted client could crash the member with one request.
    """
    async with running_replica() as node, listening(make_service(node)) as port:
        for data in (b"GET key1 - - \n", b"GET / HTTP/1.1\r\n\r\n", b"\x00" * 100) * 10:
            with socket.create_connection(("127.0.0.1", port)) as client:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                client.sendall(data)
        assert (await send_raw(port, GET % b"a")).startswith(b"HTTP/1.1 404 ")
    assert not caplog.records


INJECTION = b"key1 - - \n132201621 216857 GET key2"


@settings(max_examples=60, deadline=None, derandomize=True)
@given(st.binary(min_size=1, max_size=30), st.binary(max_size=30))
def test_v2_what_is_in_a_key_or_value_becomes_a_command(key: bytes, value: bytes) -> None:
    """Fonseca et al., V2; uwplse/verdi#42, verdi-raft#54: separators were not escaped.

    Here: a client that may write one key could read or write all of them.
    """
    for name in (key, INJECTION, b"a\r\nX-Injected: 1\r\n\r\n"):
        target = "/v2/keys/dir/" + quote_from_bytes(name.replace(b"/", b"_"), safe="")
        body = b"value=" + quote_from_bytes(value, safe="").encode()
        headers = {"Content-Type": FORM}
        write = request_bytes("PUT", target, headers, body)
        redirected = request_bytes("GET", target.replace("/dir", "//dir"))
        result = drive([write + redirected + request_bytes("GET", "/v2/keys/dir/other")])
        assert len(result.seen) == 3
        assert b"\nX-Injected" not in result.responses
        assert len(re.findall(rb"^HTTP/1\.1 ", result.responses, re.MULTILINE)) == 3


async def test_v3_a_partial_last_record_of_the_log_prevents_the_start(tmp_path: Path) -> None:
    """Fonseca et al., V3; uwplse/verdi#38, verdi-raft#50; vard's "a cut log stops the node".

    Here: a crash in the middle of a write would keep the member down until an operator repairs it.
    """
    data = tmp_path / "data"
    async with single_member(data) as node:
        written = await write(node, 8)
        crashed = shutil.copytree(data, tmp_path / "crashed")
    wal = (crashed / "vard.db-wal").read_bytes()
    acknowledged = dict(list(written.items())[:-1])
    for cut in range(1, FRAME, 241):
        copy = shutil.copytree(crashed, tmp_path / f"cut-{cut}")
        (copy / "vard.db-wal").write_bytes(wal[:-cut])
        async with single_member(copy) as again:
            recovered = values(again.store, b"/1/w")
            assert recovered in (written, acknowledged)


async def test_v4_a_crash_while_the_snapshot_is_replaced_loses_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Fonseca et al., V4; uwplse/verdi#39, verdi-raft#51: the old snapshot was deleted first.

    Here: a crash during a snapshot or a compaction would lose acknowledged writes.
    """
    data = tmp_path / "data"
    async with single_member(data, snapshot_count=10) as node:
        acknowledged = await write(node, 15)
        crashes = Crashes(data, monkeypatch)
        node.proposals.propose(put(b"last", b"/1/last"), lambda _: None)
        await write(node, 15, first=15)
        await until(lambda: node.raft.state.snapshot.index > 20)
    monkeypatch.undo()
    assert len(crashes.copies) > 16  # The writes alone make at most that many.
    for copy in crashes.copies[:-2]:
        recovered = values(after_restart(copy).store, b"/1/w")
        assert recovered.items() >= acknowledged.items()


@pytest.mark.parametrize("number", [errno.EACCES, errno.EMFILE, errno.ENOMEM, errno.EIO])
async def test_v5_an_error_of_opening_is_taken_for_a_missing_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """Fonseca et al., V5; uwplse/verdi#40, verdi-raft#52: any error meant "no snapshot".

    Here: a member short of descriptors for a moment would start empty, without its votes and data.
    """
    data = tmp_path / "data"
    async with single_member(data) as node:
        await write(node, 3)
    before = (data / "vard.db").read_bytes()
    error = OSError(number, os.strerror(number))

    def fail(*_: object, **__: object) -> None:
        raise error

    for place in ("pathlib.Path.stat", "pathlib.Path.open", "os.open", "sqlite3.connect"):
        with monkeypatch.context() as patch:
            patch.setattr(place, fail)
            with pytest.raises((StorageError, OSError)) as rejected:
                open_storage(data, None)
        assert "holds no" not in str(rejected.value)
        assert (data / "vard.db").read_bytes() == before
        assert not list(data.glob("*.new"))
    async with single_member(data) as again:
        assert len(values(again.store, b"/1/w")) == 3


@asynccontextmanager
async def pair() -> AsyncIterator[tuple[Server, Server]]:
    """Yields two peers, of which the first connects to the second."""
    one = Server(1)
    two = Server(2)
    await one.listen()
    await two.listen()
    one.transport.set_peers({2: [two.url]})
    try:
        yield one, two
    finally:
        await one.close()
        await two.close()


async def test_v6_a_large_packet_crashes_the_server() -> None:
    """Fonseca et al., V6: packets beyond 64 KiB overran the buffer of `msg_step`.

    Here: one write of the size that clients may send would crash every follower.
    """
    large = AppendEntries(1, 0, 0, (Entry(1, 1, NORMAL, b"x" * (10 * MIB)),), 0)
    async with pair() as (one, two):
        await one.send_probe(2)
        await two.received.get()
        one.transport.send([(2, large)])
        assert await asyncio.wait_for(two.received.get(), TIMEOUT_SECONDS) == (1, large)


async def test_v7_after_a_failed_send_nothing_is_sent_any_more() -> None:
    """Fonseca et al., V7: a send that failed with EMSGSIZE was tried for ever.

    Here: a peer that did not read for a while would never hear from the leader again.
    """
    chunk = AppendEntries(1, 0, 0, (Entry(1, 1, NORMAL, b"x" * MIB),), 0)
    async with pair() as (one, two):
        await one.send_probe(2)
        await two.received.get()
        peer = one.transport.peers[2]
        # Nothing is read until the event loop runs again, so the buffer fills up.
        for _ in range(2 * MAX_BUFFER_BYTES // MIB):
            one.transport.send([(2, chunk)])
        assert peer.lost_messages > 0
        async with asyncio.timeout(TIMEOUT_SECONDS):
            message: AnyMessage = chunk
            while message == chunk:
                await one.send_probe(2)
                _, message = await two.received.get()


def replicate(source: Raft, follower: Raft, me: int) -> tuple[int, int]:
    """Exchanges messages until idle. Returns the largest payload and the largest burst."""
    largest = most = 0
    while True:
        sent: list[AnyMessage] = []
        for ready in drain_ready(source):
            sent += [m for to, m in ready.appends + ready.messages if to == me]
        if not sent:
            return largest, most
        most = max(most, len(sent))
        for message in sent:
            if isinstance(message, AppendEntries):
                largest = max(largest, sum(len(entry.data) for entry in message.entries))
            follower.step(source.state.me, message)
        for ready in drain_ready(follower):
            for to, reply in ready.appends + ready.messages:
                if to == source.state.me:
                    source.step(me, reply)


def test_v8_a_follower_far_behind_overflows_the_stack_of_the_leader() -> None:
    """Fonseca et al., V8; uwplse/verdi#37, verdi-raft#49: 521,932 entries in one message.

    Here: a member that returns after a long time would crash one leader after another.
    """
    behind = 521_932
    data = b"x" * 64
    source = leader(log=[Entry(index, 1, NORMAL, data) for index in range(1, behind + 1)], term=1)
    follower = server(2, THREE)
    source.tick(source.state.heartbeat_deadline)
    largest, most = replicate(source, follower, 2)
    assert follower.state.log.last_index == source.state.log.last_index > behind
    assert largest < 2 * MIB
    assert most <= MAX_INFLIGHT_MESSAGES + 2
