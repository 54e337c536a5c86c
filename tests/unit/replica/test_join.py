"""Recognising the members of a running cluster by their peer URLs."""

from __future__ import annotations

import contextlib
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from vard_http.replica import StartError
from vard_http.replica.join import (
    MAX_RESPONSE_BYTES,
    RemoteMember,
    assign_ids,
    fetch_cluster,
)

A, B, C = "http://a:1", "http://b:1", "http://c:1"


def resolve(address: str) -> str:
    return {"a:1": "10.0.0.1:1", "alias:1": "10.0.0.1:1"}.get(address, address)


def test_ids_go_to_the_names_with_the_same_urls() -> None:
    members = [RemoteMember(1, (B,)), RemoteMember(2, ("http://alias:1",))]
    assert assign_ids({"one": (A,), "two": (B,)}, members, resolve) == {"two": 1, "one": 2}


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ([RemoteMember(1, (A,))], "member count is unequal"),
        ([RemoteMember(1, (A,)), RemoteMember(0xC, (C,))], r"\(1 http://a:1, c http://c:1\)"),
        ([RemoteMember(1, (A,)), RemoteMember(2, (A, B))], r"\(1 http://a:1, 2 http://a:1 http"),
    ],
)
def test_members_that_do_not_match(members: list[RemoteMember], reason: str) -> None:
    with pytest.raises(StartError, match=reason):
        assign_ids({"one": (A,), "two": (B,)}, members, resolve)


@pytest.mark.parametrize(
    ("cluster", "body"),
    [
        ("c", b'[{"id":18446744073709551616,"peerURLs":["http://a:1"]}]'),
        ("c", b'[{"id":0,"peerURLs":["http://a:1"]}]'),
        ("-1", b'[{"id":1,"peerURLs":["http://a:1"]}]'),
        ("f" * 17, b'[{"id":1,"peerURLs":["http://a:1"]}]'),
        ("c", b'[{"id":1,"peerURLs":["http://a:1"]}%b]' % (b" " * MAX_RESPONSE_BYTES)),
    ],
    ids=["id too large", "nobody", "negative cluster", "cluster too large", "endless"],
)
def test_a_list_of_members_that_cannot_be_one_is_not_believed(cluster: str, body: bytes) -> None:
    head = f"HTTP/1.0 200 OK\r\nX-Etcd-Cluster-Id: {cluster}\r\n\r\n".encode()
    told: list[object] = []
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as threads:

        def answer() -> None:
            with listener.accept()[0] as connection:
                connection.recv(8192)
                with contextlib.suppress(OSError):
                    connection.sendall(head + body)

        answered = threads.submit(answer)
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        found = fetch_cluster(
            [url], 5, ssl.create_default_context, lambda *_, **why: told.append(why)
        )
        answered.result(5)
    assert found is None
    assert told
