"""How keyword arguments become settings."""

from datetime import timedelta
from pathlib import Path

import pytest

from scripts import embed_settings
from vard_http.embed import Cluster, Server
from vard_http.embed.keywords import format_settings, make_config


def test_values_may_have_python_types():
    settings = {
        "snapshot_count": 5,
        "enable_v2": False,
        "grpc_keepalive_timeout": timedelta(milliseconds=1500),
        "host_whitelist": ["b", "a"],
        "standby_cacert": Path("/ca.pem"),
        "max_txn_ops": "7",
    }
    config = make_config(format_settings(settings))
    assert {keyword: getattr(config, keyword) for keyword in settings} == {
        "snapshot_count": 5,
        "enable_v2": False,
        "grpc_keepalive_timeout": 1_500_000_000,
        "host_whitelist": ("a", "b"),
        "standby_cacert": "/ca.pem",
        "max_txn_ops": 7,
    }


@pytest.mark.parametrize("make", [Server, Cluster])
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"snapshot_cuont": 5}, r"'snapshot_cuont' \(did you mean snapshot_count\?\)"),
        ({"snapshot_count": True}, "snapshot_count must be int, not True"),
        ({"snapshot_count": None}, "snapshot_count must be int, not None"),
        ({"cors": [1]}, r"cors must be str \| Sequence\[str\]"),
    ],
)
def test_an_unknown_setting_or_a_wrong_type_is_rejected(make, settings, message):
    with pytest.raises(TypeError, match=message):
        make(**settings)


def test_a_cluster_rejects_what_it_cannot_do():
    with pytest.raises(TypeError, match="takes no initial_cluster"):
        Cluster(initial_cluster="a=http://127.0.0.1:1")
    with pytest.raises(ValueError, match="from 1, not 0"):
        Cluster(0)


def test_the_declared_keywords_are_the_settings():
    is_current = embed_settings.PATH.read_text() == embed_settings.generate()
    assert is_current, "run `make generate`"
