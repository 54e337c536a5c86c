"""What the child of a fork can do with the mirrors, watches, locks and keys of its parent."""

import multiprocessing

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Client, v3

pytestmark = pytest.mark.ci


@pytest.fixture(params=[Client, v3.Client], ids=["v2", "v3"])
def client(request, server):
    with request.param(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        yield client
        options = {"prefix": True} if request.param is v3.Client else {"recursive": True}
        client.delete("/forks", **options)


def write(client, key, value):
    return client.put(key, value) if isinstance(client, v3.Client) else client.set(key, value)


def in_child(function):
    """Runs a function after a fork, and fails if it raises or hangs."""
    child = multiprocessing.get_context("fork").Process(target=function, daemon=True)
    child.start()
    child.join(TIMEOUT_SECONDS)
    child.kill()
    assert child.exitcode == 0


@pytest.mark.parametrize("first_use", ["read", "wait"])
def test_a_mirror_follows_in_both_processes(client, first_use):
    def until_it_is(colour):
        while config["colour"] != colour:
            config.wait()

    def child():
        write(client, "/forks/colour", "green")
        if first_use == "wait":
            config.wait()
        assert config["colour"] == "green"
        write(client, "/forks/colour", "red")
        until_it_is("red")
        config.__exit__(None)

    write(client, "/forks/colour", "blue")
    with client.mirror("/forks") as config:
        in_child(child)
        write(client, "/forks/colour", "grey")
        until_it_is("grey")


def test_a_watch_delivers_every_event_in_both_processes(client):
    def next_value():
        event = next(events)
        return event.kv.text if isinstance(client, v3.Client) else event.node.value

    def child():
        write(client, "/forks/key", "2")
        assert next_value() == "2"
        events.close()

    with client.watch("/forks/key") as events:
        write(client, "/forks/key", "1")
        assert next_value() == "1"
        in_child(child)
        write(client, "/forks/key", "3")
        assert [next_value(), next_value()] == ["2", "3"]


def test_a_lock_and_a_kept_key_stay_with_the_parent(client):
    def child():
        assert not lock.held
        lock.release()
        keep.__exit__(None)

    with (
        client.lock("job", ttl=600, prefix="/forks") as lock,
        client.keep("/forks/kept", "here", ttl=600) as keep,
    ):
        in_child(child)
        with client.mirror("/forks") as state:
            assert state["kept"] == "here"
    assert not lock.lost.is_set()


@pytest.mark.parametrize("client_class", [AsyncClient, v3.AsyncClient], ids=["v2", "v3"])
async def test_an_async_mirror_raises_instead_of_showing_old_values(server, client_class):
    def child():
        with pytest.raises(RuntimeError, match="before a fork"):
            config.get("colour")

    async with client_class(server.endpoint.client_url) as client, client.mirror("/f") as config:
        in_child(child)
