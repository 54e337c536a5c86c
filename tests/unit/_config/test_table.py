"""Checks that the fields of Config match the settings in settings.toml."""

from typing import get_origin, get_type_hints

from vard_http._config import Config
from vard_http._config.table import ETCD_SETTINGS

ACTIVE = [
    setting
    for name, setting in ETCD_SETTINGS.items()
    if not setting.no_effect and name != "feature-gates"
]


def test_each_setting_has_a_field_of_the_right_type() -> None:
    hints = get_type_hints(Config)
    config = Config()
    assert list(hints) == [
        *(setting.field_name for setting in ACTIVE),
        "etcd_default_dir",
        "warnings",
    ]
    for name, hint in hints.items():
        assert isinstance(getattr(config, name), get_origin(hint) or hint), name
