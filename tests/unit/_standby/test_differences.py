import pytest
from msgspec.structs import replace

from vard_http._config import Config
from vard_http._standby.differences import SourceSettings, compare_settings
from vard_http._standby.member_settings import MemberSettings

OWN = MemberSettings.of(Config(name="n1", enable_v2=False, claim_version="3.7.1"), 0)


@pytest.mark.parametrize(
    ("theirs", "ours", "expected"),
    [
        ({}, {}, []),
        ({"version": (3, 5, 27)}, {}, []),
        ({"has_auth": True}, {}, []),
        ({"requires_client_cert": True}, {}, ["--client-cert-auth on n1, n2"]),
        ({"requires_client_cert": False}, {"requires_client_cert": True}, ["ca-file on n2"]),
        ({"uses_jwt": True}, {"uses_jwt": True}, ["--auth-token on n1"]),
        ({"quota_bytes": -1}, {"quota_bytes": 1}, ["--quota-backend-bytes=-1 on n2"]),
        ({}, {"takeover_client_urls": ("a",)}, ["--takeover-client-urls on n1"]),
    ],
)
def test_a_warning_names_the_setting_and_the_members(theirs, ours, expected):
    source = SourceSettings(**{"version": (3, 7, 1), **theirs})
    warnings = compare_settings(source, [OWN, replace(OWN, name="n2", **ours)])
    assert all(words in text for words, text in zip(expected, warnings, strict=True))
