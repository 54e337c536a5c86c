"""Tests that run `vardctl lock` and `vardctl elect` as real processes and send them signals."""

import re
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.vardctl.child_process import vardctl, wait_until_gone
from tests.harness.clients.vardctl import run
from tests.harness.servers.processes import Server, start_server
from tests.harness.waiting import wait_until
from vard_http.client import Client, KeyNotFound, Node


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


@pytest.fixture(scope="module")
def client(server: Server) -> Iterator[Client]:
    with Client(server.endpoint.client_url) as client:
        yield client


def _queue(client: Client, name: str) -> list[Node]:
    try:
        return list(client.get(f"/_locks/{name}", sorted=True).node.nodes)
    except KeyNotFound:
        return []


_PRINT_INDEX_AND_PID = "echo $VARD_LOCK_INDEX $$; exec sleep 1000"


@pytest.mark.ci
def test_command_gets_the_fencing_index_and_sets_the_exit_status(
    server: Server, client: Client
) -> None:
    with vardctl(server, "lock", "a", "--", "sh", "-c", "env | grep ^VARD_LOCK; exit 7") as process:
        variables = sorted([process.line(), process.line()])
        status, err = process.end()

    index, key = (line.partition("=")[2] for line in variables)
    assert int(index) > 0
    assert key.startswith("/_locks/a/")
    assert (status, err, _queue(client, "a")) == (7, "", [])


def test_command_killed_by_a_signal_exits_as_in_a_shell(server: Server) -> None:
    with vardctl(server, "lock", "killed", "--", "sh", "-c", "kill -9 $$") as process:
        assert process.end() == (137, "")


def test_next_waiter_gets_a_higher_index(server: Server, client: Client) -> None:
    with vardctl(server, "lock", "b", "--", "sh", "-c", _PRINT_INDEX_AND_PID) as first:
        index, _ = first.line().split()
        with vardctl(server, "lock", "b", "--", "sh", "-c", _PRINT_INDEX_AND_PID) as second:
            first.signal(signal.SIGTERM)
            assert first.end()[0] == 143
            later, _ = second.line().split()

    assert int(later) > int(index)


def test_sigkill_ends_the_command_and_the_lock_expires(server: Server, client: Client) -> None:
    with vardctl(
        server, "lock", "--ttl", "2", "c", "--", "sh", "-c", _PRINT_INDEX_AND_PID
    ) as first:
        index, pid = map(int, first.line().split())
        with vardctl(
            server, "lock", "--ttl", "2", "c", "--", "sh", "-c", _PRINT_INDEX_AND_PID
        ) as second:
            wait_until(lambda: len(_queue(client, "c")) == 2, "the second process waits")
            first.kill()
            wait_until_gone(pid)  # only the parent-death signal can end this `sleep 1000`
            later, _ = map(int, second.line().split())

    assert later > index


_WAIT_FOR_SIGNAL = """
import signal, sys
number = int(sys.argv[1])
signal.pthread_sigmask(signal.SIG_BLOCK, [number])
print("ready", flush=True)
signal.sigwait([number])
print("received", number, flush=True)
sys.exit(3)
"""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGUSR1])
def test_signals_are_forwarded_to_the_command(
    server: Server, client: Client, number: signal.Signals
) -> None:
    command = (sys.executable, "-c", _WAIT_FOR_SIGNAL, str(number.value))
    with vardctl(server, "lock", "d", "--", *command) as process:
        assert process.line() == "ready"
        process.signal(number)
        assert process.line() == f"received {number.value}"
        assert process.end() == (3, "")
    assert _queue(client, "d") == []


@pytest.mark.parametrize(
    ("command", "status"),
    [((), 0), (("--", "sh", "-c", _PRINT_INDEX_AND_PID), 143)],
    ids=["held", "command"],
)
def test_signal_delivered_to_another_thread_is_not_lost(
    server: Server, command: tuple[str, ...], status: int
) -> None:
    with vardctl(server, "lock", "d", *command) as process:
        process.line()
        process.signal_another_thread(signal.SIGTERM)
        assert process.end()[0] == status


def test_ignored_signal_is_not_forwarded(server: Server) -> None:
    command = (sys.executable, "-c", _WAIT_FOR_SIGNAL, str(signal.SIGTERM.value))
    with vardctl(server, "lock", "d", "--", *command, ignored=[signal.SIGHUP]) as process:
        assert process.line() == "ready"
        process.signal(signal.SIGHUP)
        process.signal(signal.SIGTERM)
        assert process.end()[0] == 3


def test_descendants_exit_before_the_lock_is_released(server: Server, tmp_path: Path) -> None:
    file = tmp_path / "work"
    inner = f'trap "sleep 0.3; echo done >{file}; exit" TERM; echo ready; sleep 1000 & wait'
    with vardctl(server, "lock", "e", "--", "sh", "-c", f"bash -c '{inner}'; :") as first:
        assert first.line() == "ready"
        with vardctl(server, "lock", "e", "--", "cat", str(file)) as second:
            first.signal(signal.SIGTERM)
            assert second.line() == "done"


def test_a_command_can_wait_for_its_daemon_to_disappear(server: Server) -> None:
    # `pg_ctl stop` waits like this. `kill -0` succeeds until the parent has reaped the process.
    script = """
        daemon=$(sh -c 'sleep 1000 >/dev/null & echo $!')
        kill $daemon
        while kill -0 $daemon 2>/dev/null; do sleep 0.05; done
        exit 7
    """
    with vardctl(server, "lock", "daemon", "--", "sh", "-c", script) as process:
        assert process.end() == (7, "")


def test_command_is_terminated_when_the_lock_is_lost(server: Server, client: Client) -> None:
    with vardctl(
        server, "lock", "--ttl", "1", "f", "--", "sh", "-c", _PRINT_INDEX_AND_PID
    ) as process:
        process.line()
        client.delete(_queue(client, "f")[0].key)
        status, err = process.end()

    assert (status, err) == (
        75,
        "Error:  the lock is lost: its key was deleted, or has expired\n",
    )


def test_descendants_that_ignore_sigterm_are_killed(server: Server, client: Client) -> None:
    script = "trap '' TERM; sleep 1000 & echo $!; wait; wait"
    flags = ("--ttl", "1", "--grace", "0.2")
    with vardctl(server, "lock", *flags, "g", "--", "bash", "-c", script) as process:
        grandchild = int(process.line())
        client.delete(_queue(client, "g")[0].key)
        assert process.end()[0] == 75
        wait_until_gone(grandchild)


def test_waiting_times_out(server: Server, client: Client) -> None:
    with client.lock("h", ttl=600):
        result = run(server, "lock", "--timeout", "0.1", "h", "--", "true")
        assert result.status == 124
        assert re.fullmatch(
            "Error:  the lock h was not acquired within 0.1 s: .+:[0-9]+ holds it\n", result.err
        )
        assert len(_queue(client, "h")) == 1


def test_sigterm_while_waiting_leaves_the_queue(server: Server, client: Client) -> None:
    with client.lock("i", ttl=600), vardctl(server, "lock", "i", "--", "true") as process:
        wait_until(lambda: len(_queue(client, "i")) == 2, "the process waits")
        process.signal(signal.SIGTERM)
        assert process.end()[0] == 143
        assert len(_queue(client, "i")) == 1


def test_invalid_command_or_name_takes_no_lock(server: Server) -> None:
    result = run(server, "lock", "j", "--", "no-such-command")
    assert (result.status, result.err) == (127, "Error:  no-such-command: no such command\n")
    assert run(server, "lock", "j", "--", "/etc/passwd").status == 126
    assert run(server, "lock", "/", "--", "true").err == "Error:  '/' is not a valid name\n"


def test_without_a_command_the_lock_is_held_until_a_signal(server: Server, client: Client) -> None:
    with vardctl(server, "lock", "k") as process:
        (entry,) = _queue_once_printed(process.line(), client)
        process.signal(signal.SIGINT)
        assert process.end() == (0, "")
    assert (entry.key.rpartition("/")[0], _queue(client, "k")) == ("/_locks/k", [])


def _queue_once_printed(line: str, client: Client) -> list[Node]:
    queue = _queue(client, "k")
    assert line == f"{queue[0].created_index} {queue[0].key}"
    return queue


def test_listener_sees_successive_leaders(server: Server) -> None:
    with vardctl(server, "elect", "--listen", "boss") as listener:
        assert listener.line() == "-"
        with vardctl(server, "elect", "boss", "first one") as first:
            index, value = first.line().split(" ", 1)
            assert (value, listener.line()) == ("first one", f"{index} first one")
            with vardctl(server, "elect", "boss", "second") as second:
                first.signal(signal.SIGTERM)
                assert first.end() == (0, "")
                line = second.line()
                assert int(line.split()[0]) > int(index)
                assert listener.line() in (line, "-")


def test_deposed_leader_exits_75(server: Server, client: Client) -> None:
    with vardctl(server, "elect", "--ttl", "1", "deposed", "me") as process:
        process.line()
        client.delete(client.get("/_elections/deposed").node.nodes[0].key)
        status, err = process.end()
    assert (status, err) == (
        75,
        "Error:  the leadership is lost: its key was deleted, or has expired\n",
    )


@pytest.mark.parametrize(
    ("arguments", "detail"),
    [(("boss",), ""), (("boss", "me", "--listen"), "; got both --listen and me")],
)
def test_elect_needs_either_a_value_or_listen(
    server: Server, arguments: tuple[str, ...], detail: str
) -> None:
    result = run(server, "elect", *arguments)

    assert result.status == 1
    assert result.err == f"Error:  give either VALUE, to lead, or --listen{detail}\n"
