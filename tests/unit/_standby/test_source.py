import asyncio

import pytest

from vard_http._dial.tls import Tls
from vard_http._standby.source import Source, SourceConnection


class Channel:
    def __init__(self):
        self.requests = []

    async def call(self, path, request, response, **_):
        self.requests.append(request)
        return response()


@pytest.mark.parametrize(
    ("configured", "advertised", "is_sent"),
    [
        ("https://a:1", "https://b:1", True),
        ("https://a:1", "http://b:1", False),
        ("http://a:1", "http://b:1", True),
        ("http://a:1", "http://localhost:1", False),
        ("http://a:1", "http://[::]:1", False),
        ("http://a:1", "unix:///run/b", False),
        ("http://127.0.0.1:1", "http://localhost:2", True),
    ],
)
def test_the_password_goes_only_where_it_is_as_safe_as_configured(configured, advertised, is_sent):
    channel = Channel()
    source = Source([configured], Tls(), "root", "secret")
    asyncio.run(SourceConnection(source, advertised, channel).status())
    assert ("secret" in repr(channel.requests)) == is_sent
