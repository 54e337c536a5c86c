"""Tests that run `vardctl edit` with scripts as editors.

Neither the edited text nor a concurrent write by another client may be lost.
"""

import shlex
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.clients.vardctl import RunResult, run
from tests.harness.servers.processes import Server, start_server
from vard_http.client import Client, KeyNotFound, v3


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as running:
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[Client]:
    with Client(server.endpoint.client_url) as client:
        client.set("/conf/app.yaml", "port: 1\nhost: a")
        yield client


class _Editor:
    """Runs `vardctl edit` with a Python script as $EDITOR, and tracks its temporary files."""

    def __init__(self, server: Server, directory: Path, patch: pytest.MonkeyPatch) -> None:
        self._server = server
        self._patch = patch
        self._script = directory / "editor.py"
        self._files = directory / "files"
        self._files.mkdir()
        patch.setattr(tempfile, "tempdir", str(self._files))
        patch.delenv("VISUAL", raising=False)

    def edit(self, script: str, *arguments: str) -> RunResult:
        """Edits with a script that can use `path`, `text` and `concurrent_write`."""
        self._script.write_text(_PREAMBLE.format(url=self._server.endpoint.client_url) + script)
        self._patch.setenv("EDITOR", shlex.join([sys.executable, "-IS", str(self._script)]))
        key = arguments or ("/conf/app.yaml",)
        return run(self._server, "edit", *key)

    def saved_texts(self) -> list[str]:
        """Returns the contents of the temporary files that were left behind."""
        return [path.read_text() for path in sorted(self._files.iterdir())]


_PREAMBLE = """
import sys, pathlib, urllib.request
path = pathlib.Path(sys.argv[1])
text = path.read_text()

def concurrent_write(method, value):
    target = "{url}/v2/keys/conf/app.yaml?value=" + value
    urllib.request.urlopen(urllib.request.Request(target, method=method)).read()

"""


@pytest.fixture
def editor(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> _Editor:
    return _Editor(server, tmp_path, monkeypatch)


@pytest.mark.ci
def test_edited_value_is_written(client: Client, editor: _Editor) -> None:
    before = client.get("/conf/app.yaml").node

    result = editor.edit("path.write_text(text.replace('1', '2'))")

    after = client.get("/conf/app.yaml").node
    assert (result.status, result.err) == (0, "")
    assert result.out == f"/conf/app.yaml: written, index {after.modified_index}\n"
    assert after.value == "port: 2\nhost: a"
    assert (after.created_index, editor.saved_texts()) == (before.created_index, [])


def test_unchanged_value_is_not_written(client: Client, editor: _Editor) -> None:
    before = client.get("/conf/app.yaml").node

    result = editor.edit("path.write_text(text)")

    assert (result.status, result.out) == (0, "/conf/app.yaml: not changed, nothing written\n")
    assert client.get("/conf/app.yaml").node == before
    assert editor.saved_texts() == []


def test_file_has_the_extension_of_the_key(client: Client, editor: _Editor) -> None:
    editor.edit("path.write_text(path.suffix)")

    assert client.get("/conf/app.yaml").node.value == ".yaml"


def test_missing_key_is_created(client: Client, editor: _Editor) -> None:
    client.delete("/conf", recursive=True)

    result = editor.edit("path.write_text('new' + text)")

    assert result.out.startswith("/conf/app.yaml: created, index ")
    assert client.get("/conf/app.yaml").node.value == "new"


def test_missing_key_left_empty_is_not_created(client: Client, editor: _Editor) -> None:
    client.delete("/conf", recursive=True)

    assert editor.edit("pass").out == "/conf/app.yaml: not changed, nothing written\n"
    with pytest.raises(KeyNotFound):
        client.get("/conf/app.yaml")


def test_ttl_is_preserved_unless_a_new_one_is_given(client: Client, editor: _Editor) -> None:
    client.set("/conf/app.yaml", "x", ttl=50_000)

    editor.edit("path.write_text('y')")
    assert 49_000 <= (client.get("/conf/app.yaml").node.ttl or 0) <= 50_000
    editor.edit("path.write_text('z')", "--ttl", "5000", "/conf/app.yaml")
    assert 4000 <= (client.get("/conf/app.yaml").node.ttl or 0) <= 5000


def test_conflict_preserves_the_concurrent_write_and_the_edited_text(
    client: Client, editor: _Editor
) -> None:
    result = editor.edit("concurrent_write('PUT', 'theirs'); path.write_text('mine')")

    assert result.status == 4
    assert (
        "/conf/app.yaml: changed by another client in the meantime (101: Compare failed"
        in result.err
    )
    assert "Your text is saved in " in result.err
    assert client.get("/conf/app.yaml").node.value == "theirs"
    assert editor.saved_texts() == ["mine"]


def test_concurrent_delete_or_create_is_a_conflict(client: Client, editor: _Editor) -> None:
    result = editor.edit("concurrent_write('DELETE', ''); path.write_text('mine')")
    assert (result.status, "100: Key not found" in result.err) == (4, True)
    result = editor.edit("concurrent_write('PUT', 'theirs'); path.write_text('mine')")
    assert (result.status, "105: Key already exists" in result.err) == (4, True)
    assert editor.saved_texts() == ["mine", "mine"]


def test_ctrl_c_in_the_editor_does_not_abort_the_edit(client: Client, editor: _Editor) -> None:
    script = """
import os, signal
signal.signal(signal.SIGINT, lambda *_: path.write_text("interrupted"))
os.kill(os.getppid(), signal.SIGINT)
os.kill(os.getpid(), signal.SIGINT)
"""
    assert editor.edit(script).status == 0
    assert client.get("/conf/app.yaml").node.value == "interrupted"


def test_failing_editor_writes_nothing_and_saves_the_text(client: Client, editor: _Editor) -> None:
    result = editor.edit("path.write_text('mine'); sys.exit(3)")

    assert result.status == 1
    assert "Editing failed" in result.err
    assert client.get("/conf/app.yaml").node.value == "port: 1\nhost: a"
    assert editor.saved_texts() == ["mine"]


def test_missing_editor_leaves_no_file(
    client: Client, editor: _Editor, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("EDITOR", "/no/such/editor -w")

    result = run(server, "edit", "/conf/app.yaml")

    assert result.status == 1
    assert result.err.startswith("Error:  /no/such/editor -w: Editing failed")
    assert editor.saved_texts() == []


def test_rejected_write_saves_the_text(client: Client, editor: _Editor) -> None:
    result = editor.edit("path.write_text('m' * 11_000_000)")

    assert result.status == 4
    assert "210: Invalid POST form (http: POST too large)" in result.err
    assert [len(text) for text in editor.saved_texts()] == [11_000_000]


@pytest.mark.parametrize("key", ["/conf", "/"])
def test_directory_cannot_be_edited(client: Client, editor: _Editor, key: str) -> None:
    result = editor.edit("", key)

    assert result.err == f"Error:  {key} is a directory, which has no value to edit\n"


def test_value_with_invalid_utf8_requires_force(client: Client, editor: _Editor) -> None:
    client.set("/conf/app.yaml", "a\udcff")

    result = editor.edit("path.write_text('x')")
    assert (result.status, "U+FFFD" in result.err) == (4, True)
    result = editor.edit("path.write_text('x')", "--force", "/conf/app.yaml")
    assert (result.status, client.get("/conf/app.yaml").node.value) == (0, "x")


def test_v3_edit_preserves_the_lease_and_detects_conflicts(server: Server, editor: _Editor) -> None:
    with v3.Client(server.endpoint.client_url) as client:
        lease = client.grant(600)
        client.put("conf/port", "1", lease=lease)

        edited = editor.edit("path.write_text(text.replace('1', '2'))", "--v3", "conf/port")
        key_value = client.get("conf/port")
        assert key_value is not None
        assert (key_value.text, key_value.lease) == ("2", lease)
        assert (edited.status, edited.out) == (
            0,
            f"conf/port: written, index {key_value.revision}\n",
        )

        body = '{"key": "Y29uZi9wb3J0", "value": "Mw=="}'
        url = f"{server.endpoint.client_url}/v3/kv/put"
        concurrent_put = f"urllib.request.urlopen({url!r}, {body.encode()!r}).read()"
        rejected = editor.edit(f"{concurrent_put}; path.write_text('4')", "--v3", "conf/port")
        assert rejected.status == 4
        assert "changed by another client in the meantime" in rejected.err
        key_value = client.get("conf/port")
        assert key_value is not None
        assert key_value.text == "3"
    assert editor.saved_texts() == ["4"]
