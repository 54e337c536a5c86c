"""`transact`, on etcd and on vard_http."""

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client.v3 import AsyncClient, Client, Conflict

pytestmark = pytest.mark.ci


@pytest.fixture
def client(server):
    with Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        client.put("/n", "1")
        yield client
        client.delete("", prefix=True)


def change(client):
    client.put("/n", "5")


def change_and_compact(client):
    client.compact(client.put("/n", "5"), physical=True)


@pytest.mark.parametrize("disturb", [change, change_and_compact])
def test_the_function_is_repeated_and_its_last_result_is_returned(client, disturb):
    disturbances = [disturb]

    def increment(txn):
        number = int(txn.get("/n").value) + 1
        if disturbances:
            disturbances.pop()(client)
        txn.get("/other")
        txn.put("/n", str(number))
        return number

    assert client.transact(increment) == 6
    assert client.get("/n").text == "6"


async def test_a_coroutine_function_is_repeated(client, server):
    disturbances = [change]

    async def increment(txn):
        number = int((await txn.get("/n")).value) + 1
        if disturbances:
            disturbances.pop()(client)
        txn.put("/n", str(number))
        return number

    async with AsyncClient(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as other:
        assert await other.transact(increment) == 6
    assert client.get("/n").text == "6"


def test_an_error_of_the_function_writes_nothing_even_if_it_is_a_conflict(client):
    def fail(txn):
        txn.put("/n", "2")
        client.put("/other", "", if_revision=1)

    with pytest.raises(Conflict):
        client.transact(fail)
    assert client.get("/n").text == "1"


def test_a_function_cannot_commit_the_transaction_itself(client):
    def increment(txn):
        with txn:
            txn.put("/n", str(int(txn.get("/n").value) + 1))

    with pytest.raises(RuntimeError, match="already open"):
        client.transact(increment)
    assert client.get("/n").text == "1"


def test_the_blocking_client_rejects_a_coroutine_function(client):
    async def write(txn):
        txn.put("/n", "2")

    with pytest.raises(TypeError, match="AsyncClient"):
        client.transact(write)
