"""Raises KeyboardInterrupt at every point of a blocking call at which Python handles signals."""

import contextlib
import itertools
import sys
import threading

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import Client, v3

pytestmark = pytest.mark.ci


@pytest.fixture(params=[Client, v3.Client], ids=["v2", "v3"])
def client(request, server):
    with request.param(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        yield client
        options = {"prefix": True} if request.param is v3.Client else {"recursive": True}
        client.delete("/interrupted", **options)


def interrupt_at(number, function):
    """Calls a function, and interrupts it at the point `number`. Returns whether it got that far.

    Python runs signal handlers when a function begins, and when one written in C returns.
    """
    points = itertools.count()
    is_interrupted = False

    def count_point(frame, event, argument):
        nonlocal is_interrupted
        is_ours = frame.f_globals["__name__"].startswith("vard_http.")
        # No Python code can guard the very beginning of `__exit__`.
        is_guarded = (event, frame.f_code.co_name) != ("call", "__exit__")
        if event in ("call", "c_return") and is_ours and is_guarded and next(points) == number:
            is_interrupted = True
            raise KeyboardInterrupt

    sys.setprofile(count_point)
    try:
        with contextlib.suppress(KeyboardInterrupt):
            function()
    finally:
        sys.setprofile(None)
    return is_interrupted


def each_point(function):
    """Yields after each interruption of `function`, and after the call that ran to its end."""
    for number in itertools.count():
        is_interrupted = interrupt_at(number, function)
        yield number
        if not is_interrupted:
            assert number > 5
            return


def use_in_block(lock):
    with lock:
        pass


def acquire(lock):
    lock.acquire()
    sys.setprofile(None)
    lock.release()


def campaign(election):
    election.campaign("me")
    sys.setprofile(None)
    election.resign()


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("use", [use_in_block, acquire, campaign])
def test_no_interruption_leaves_a_lock_held(client, use):
    make = client.election if use is campaign else client.lock
    lock = make("job", ttl=600, prefix="/interrupted")
    for point in each_point(lambda: use(lock)):
        assert not lock.busy, point
        assert not lock.held, point
        assert lock.holder() is None, point


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_no_interruption_gives_a_read_the_response_to_another(server):
    with Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        for name in "ab":
            client.set(f"/interrupted/{name}", name)
        for point in each_point(lambda: client.get("/interrupted/a")):
            assert client.get("/interrupted/b").node.value == "b", point
            client._direct_reads._in_use = threading.Lock()  # It may have been left held.
            client.get("/interrupted/b")
        client.delete("/interrupted", recursive=True)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_no_interruption_loses_an_event(client):
    write = client.put if isinstance(client, v3.Client) else client.set
    values = []

    def take():
        event = next(events)
        values.append(event[0].value.decode() if isinstance(event, tuple) else event.node.value)

    with client.watch("/interrupted/key") as events:
        write("/interrupted/key", "0")
        for point in each_point(take):
            write("/interrupted/key", str(point + 1))
        while values[-1] != str(point + 1):
            take()
    assert values == [str(number) for number in range(point + 2)]
