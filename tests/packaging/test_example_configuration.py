"""Checks that the example configuration file lists every effective setting with a valid value."""

from __future__ import annotations

import re

import pytest
import yaml

from tests.packaging.distributions import ROOT
from vard_http.config.setting import Setting
from vard_http.config.table import ETCD_SETTINGS

ACTIVE = [one for one in ETCD_SETTINGS.values() if not one.no_effect]

SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}


def settings() -> dict[str, str]:
    """Returns the file's settings, including those commented out, as flag names and values."""
    text = (ROOT / "config" / "vard-http.example.yaml").read_text()
    uncommented = re.sub(r"^# ((  )?[a-z0-9-]+:( \S+)?)$", r"\1", text, flags=re.MULTILINE)
    found: dict[str, str] = {}
    for name, value in yaml.load(uncommented, yaml.BaseLoader).items():
        if name in SECTIONS:
            found |= {SECTIONS[name] + inner: one for inner, one in value.items()}
        else:
            found[name] = ",".join(value) if isinstance(value, list) else value
    return found


def test_the_example_has_every_setting_that_has_an_effect() -> None:
    assert settings().keys() == {one.name for one in ACTIVE}


@pytest.mark.parametrize("setting", ACTIVE, ids=lambda one: one.name)
def test_each_value_of_the_example_is_valid(setting: Setting) -> None:
    setting.kind.parse(settings()[setting.name])
