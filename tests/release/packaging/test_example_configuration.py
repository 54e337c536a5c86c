"""Checks that the example configuration file lists every effective setting with a valid value."""

import functools
import re

import pytest
import yaml

from tests.harness.paths import ROOT
from vard_http._config.config_file import SECTIONS
from vard_http._config.setting import Setting
from vard_http._config.table import ETCD_SETTINGS

pytestmark = pytest.mark.ci

ACTIVE = [one for one in ETCD_SETTINGS.values() if not one.no_effect]


def flatten(document, layout) -> dict[str, str]:
    found: dict[str, str] = {}
    for key, value in document.items():
        if isinstance(value, dict):
            found |= flatten(value, layout[key])
        else:
            found[layout.get(key, key)] = ",".join(value) if isinstance(value, list) else value
    return found


@functools.cache
def settings() -> dict[str, str]:
    """Returns the file's settings, including those commented out, as flag names and values."""
    text = (ROOT / "config" / "vard-http.example.yaml").read_text()
    uncommented = re.sub(r"^# ((  )*[a-z0-9-]+:( \S+)?)$", r"\1", text, flags=re.MULTILINE)
    return flatten(yaml.load(uncommented, yaml.BaseLoader), SECTIONS)


def test_the_example_has_every_setting_that_has_an_effect() -> None:
    assert settings().keys() == {one.name for one in ACTIVE}


@pytest.mark.parametrize("setting", ACTIVE, ids=lambda one: one.name)
def test_each_value_of_the_example_is_valid(setting: Setting) -> None:
    setting.kind.parse(settings()[setting.name])
