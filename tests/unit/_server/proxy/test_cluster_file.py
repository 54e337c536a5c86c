"""The file in which the proxy stores the members' peer URLs."""

from pathlib import Path

import pytest

from vard_http._server.proxy.endpoints import read_peer_urls, write_peer_urls


def test_the_file_has_etcds_format_and_mode(tmp_path: Path) -> None:
    path = tmp_path / "cluster"
    write_peer_urls(path, ["http://a:1", "http://b:2"])
    assert path.read_bytes() == b'{"PeerURLs":["http://a:1","http://b:2"]}'
    assert path.stat().st_mode & 0o777 == 0o600
    assert [each.name for each in tmp_path.iterdir()] == ["cluster"]
    assert read_peer_urls(path) == ("http://a:1", "http://b:2")


def test_a_missing_file_reads_as_none(tmp_path: Path) -> None:
    assert read_peer_urls(tmp_path / "cluster") is None


@pytest.mark.parametrize("content", [b"", b"no json", b'{"PeerURLs":"a"}', b"\xff"])
def test_a_malformed_file_is_rejected(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "cluster"
    path.write_bytes(content)
    with pytest.raises(OSError, match="is not a proxy's list of peers"):
        read_peer_urls(path)
