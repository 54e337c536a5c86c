"""No step after the acceptance of a request has a smaller limit than that request."""

import sqlite3
from contextlib import closing

from vard_http._config import load
from vard_http._peer import handshake
from vard_http._util import sizes


def test_each_limit_leaves_room_for_the_one_before():
    with closing(sqlite3.connect(":memory:")) as connection:
        max_blob_bytes = connection.getlimit(sqlite3.SQLITE_LIMIT_LENGTH)
    assert sizes.MAX_REQUEST_BYTES_CEILING < sizes.MAX_COMMAND_BYTES < sizes.MAX_MESSAGE_BYTES
    assert 3 * sizes.MAX_ACCOUNT_BYTES < sizes.MAX_MESSAGE_BYTES < max_blob_bytes


def test_the_longest_peer_url_fits_into_a_handshake():
    url = "x" * sizes.MAX_PEER_URLS_BYTES
    highest_id = (1 << 64) - 1
    greeting = handshake.Handshake(highest_id, highest_id, highest_id, (url,))
    assert len(handshake.encode_request(greeting, "x" * 260)) < handshake.MAX_HEAD_BYTES


def test_a_request_limit_beyond_the_ceiling_is_lowered_with_a_warning():
    config = load([f"--max-request-bytes={1 << 31}"], {})
    assert config.max_request_bytes == sizes.MAX_REQUEST_BYTES_CEILING
    assert any("--max-request-bytes counts as" in warning for warning in config.warnings)
