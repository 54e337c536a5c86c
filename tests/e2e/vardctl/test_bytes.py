"""vardctl's commands keep the bytes of awkward keys and values, in both APIs."""

import os
import re
import sys

import pytest

from tests.e2e.vardctl.terminal import on_a_terminal
from tests.harness.clients.vardctl import run
from tests.harness.samples.awkward import AWKWARD, Store
from tests.harness.servers.processes import start_server

pytestmark = pytest.mark.ci

# This editor inserts "!" at the start of the file.
EDITOR = "import sys, pathlib; p = pathlib.Path(sys.argv[1]); p.write_bytes(b'!' + p.read_bytes())"


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as running:
        yield running


@pytest.fixture(params=[2, 3], ids=["v2", "v3"])
def store(server, request):
    return Store(server, request.param)


def attempt(store, command, *arguments, stdin=b""):
    """Runs a command in the store's API. Arguments in bytes are passed as a shell would."""
    flags = ["--v3"] if store.api == 3 else []
    return run(store.server, command, *flags, *map(os.fsdecode, arguments), stdin=stdin)


def vardctl(store, command, *arguments, stdin=b""):
    """Returns the output of a command that must succeed."""
    result = attempt(store, command, *arguments, stdin=stdin)
    assert result.status == 0, (arguments, result.err)
    return os.fsencode(result.out)


def as_served(store, raw):
    """Returns what a read gets. As in etcd, v2 replaces each byte that is not UTF-8."""
    if store.api == 3:
        return raw
    text = raw.decode(errors="surrogateescape")
    return "".join("\ufffd" if "\udc80" <= each <= "\udcff" else each for each in text).encode()


@pytest.mark.parametrize("command", ["set", "mk"])
def test_keys_are_written_read_and_removed(store, command):
    for name, value in AWKWARD.items():
        key = b"/written/" + name
        vardctl(store, command, key, b"first")
        vardctl(store, "update", key, *([] if value else [b""]), stdin=value)
        assert vardctl(store, "get", key) == as_served(store, value) + b"\n"
    assert store.below(b"/written") == AWKWARD
    for name, value in AWKWARD.items():
        condition = ["--with-value", value] if value else []  # v2 cannot compare with "".
        vardctl(store, "rm", *condition, b"/written/" + name)
        assert name not in store.below(b"/written")


@pytest.mark.parametrize("file_format", ["json", "yaml"])
def test_a_dump_is_loaded_exactly(store, tmp_path, file_format):
    store.fill(b"/dumped")
    path = tmp_path / f"dump.{file_format}"
    path.write_bytes(vardctl(store, "dump", "/dumped", "--format", file_format))
    vardctl(store, "load", path, "--to", f"/{file_format}")
    assert store.below(f"/{file_format}".encode()) == AWKWARD


def test_keys_are_restored_exactly(store):
    store.fill(b"/restored")
    then = b"@%d" % store.revision()
    for name in AWKWARD:
        store.put(b"/restored/" + name, b"overwritten")
        vardctl(store, "undo", b"/restored/" + name + then, "--yes")
    assert store.below(b"/restored") == AWKWARD
    vardctl(store, "rm", "-r", "/restored")
    vardctl(store, "undo", b"/restored" + then, "--yes")
    assert store.below(b"/restored") == AWKWARD


def test_an_edit_changes_only_what_was_edited(store, monkeypatch, tmp_path):
    (tmp_path / "editor.py").write_text(EDITOR)
    monkeypatch.setenv("VISUAL", f"{sys.executable} {tmp_path / 'editor.py'}")
    store.fill(b"/edited")
    for name, value in AWKWARD.items():
        result = attempt(store, "edit", b"/edited/" + name)
        is_exact = store.api == 3 or "\ufffd".encode() not in as_served(store, value)
        assert (result.status == 0) == is_exact, result.err
        assert store.below(b"/edited")[name] == (b"!" + value if is_exact else value)


def test_a_terminal_gets_no_byte_that_it_would_obey(store):
    then = b"@%d" % max(1, store.revision())
    store.fill(b"/shown")
    commands = [("tree", "/shown"), ("ls", "/shown"), ("diff", b"/shown" + then)]
    commands.append(("find", "a", "--under", "/shown"))
    commands += [(command, b"/shown/" + name) for command in ("get", "history") for name in AWKWARD]
    for command, *arguments in commands:
        flags = ["--v3"] if store.api == 3 else []
        output = on_a_terminal(store.server, command, *flags, *map(os.fsdecode, arguments))
        assert output
        assert not re.search("\0|\r(?!\n)|\u202e|\x1b\\[2J", output), output
