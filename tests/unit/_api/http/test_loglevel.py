"""Tests that PUT /config/local/log accepts and rejects the same bodies as etcd."""

from collections.abc import Iterator

import pytest

from vard_http._api.common.request import Request
from vard_http._api.http.diagnostics import config_log
from vard_http._config.log.setup import Level, _level_filter, set_level


@pytest.fixture(autouse=True)
def restore_level() -> Iterator[None]:
    yield
    set_level(Level.INFO)


async def put(body: bytes) -> tuple[int, bytes]:
    request = Request(b"PUT", b"/config/local/log", b"", {}, body)
    response = await config_log(None, request)  # The handler does not use the service.
    return response.status, bytes(response.body)


@pytest.mark.parametrize(
    ("body", "level"),
    [
        (b'{"Level":"DEBUG"}', Level.DEBUG),
        (b'{"Level":"error"}', Level.ERROR),
        (b'{"level":"Warning"}', Level.WARNING),
        (b'{"LEVEL":"n"}', Level.NOTICE),
        (b'{"Level":"C"}', Level.CRITICAL),
        (b'{"Level":"0"}', Level.ERROR),
        (b'{"Level":"3"}', Level.INFO),
        (b'{"Level":"5"}', Level.TRACE),
        (b'{"Level":"INFO","level":"E"}', Level.ERROR),
        (b'{"Level":"D","Level":null}', Level.DEBUG),
        (b' \n{"Other":[1],"Level":"D"} and more', Level.DEBUG),
    ],
)
async def test_a_known_level_is_set(body: bytes, level: Level) -> None:
    assert await put(body) == (204, b"")
    assert _level_filter.level is level


@pytest.mark.parametrize(
    ("body", "quoted"),
    [
        (b'{"Level":"warn"}', b"warn"),
        (b'{"Level":"FATAL"}', b"FATAL"),
        (b'{"Level":" INFO"}', b" INFO"),
        (b'{"Level":"-1"}', b"-1"),
        (b'{"Level":"6"}', b"6"),
        (b'{"Level":"<\\u00e9>"}', "\\u003cé\\u003e".encode()),
        (b'{"Level":"\\ud800"}', "\ufffd".encode()),
        (b'{"Level":null}', b""),
        (b"{}", b""),
        (b"null", b""),
    ],
)
async def test_an_unknown_level_is_named_in_the_error(body: bytes, quoted: bytes) -> None:
    assert await put(body) == (400, b'{"message":"Invalid log level %b"}' % quoted)


@pytest.mark.parametrize(
    "body",
    [b"", b"x", b"[]", b'"DEBUG"', b"5", b'{"Level":1}', b'{"Level":', b"NaN", b'{"x":Infinity}'],
)
async def test_a_body_that_is_not_a_valid_json_object_is_rejected(body: bytes) -> None:
    assert await put(body) == (400, b'{"message":"Invalid json body"}')
