"""The table of settings, and the fields of Config that hold them."""

from __future__ import annotations

from typing import get_origin, get_type_hints

from vard_http.config import Config
from vard_http.config.table import ETCD_SETTINGS

ACTIVE = [one for one in ETCD_SETTINGS.values() if not one.no_effect]


def test_each_setting_has_a_field_of_the_type_that_its_kind_gives() -> None:
    hints, config = get_type_hints(Config), Config()
    assert list(hints) == [*(one.name.replace("-", "_") for one in ACTIVE), "warnings"]
    for name, hint in hints.items():
        assert isinstance(getattr(config, name), get_origin(hint) or hint), name
