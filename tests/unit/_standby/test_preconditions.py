from contextlib import nullcontext
from unittest import mock

import pytest

from vard_http._dial.tls import Tls
from vard_http._standby.errors import Refused
from vard_http._standby.preconditions import check_v2
from vard_http._standby.source import Source


@pytest.mark.parametrize(
    ("version", "responses", "is_refused"),
    [
        ("3.6.6", ConnectionResetError, False),
        ("3.5.30", ConnectionResetError, True),
        ("3.6.6", [(200, b"")] * 3, True),
    ],
)
async def test_unlisted_v2_keys_matter_only_where_v2_exists(version, responses, is_refused):
    expectation = pytest.raises(Refused, match="--discard-v2") if is_refused else nullcontext()
    with (
        mock.patch.object(Source, "has_v2_keys", return_value=None),
        mock.patch.object(Source, "get", side_effect=responses),
        expectation,
    ):
        await check_v2(Source(["url"], Tls(), "", ""), ["url"], version)
