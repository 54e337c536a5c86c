"""Converts settings that are given as keyword arguments to a member's `Config`."""

import os
from collections.abc import Mapping
from datetime import timedelta

from vard_http._config import Config, ConfigError, load
from vard_http._config.near_misses import NEVER_EMPTY
from vard_http._config.setting import DURATION, KINDS, Setting
from vard_http._config.table import FILE_SETTINGS, hint

_TIME_KINDS = (DURATION, KINDS["retention"])


def format_settings(settings: Mapping[str, object]) -> dict[str, str]:
    """Returns each keyword's value as it is written on the command line.

    Raises TypeError for an unknown keyword, or for a value of the wrong type.
    """
    return {
        keyword: _format(keyword, value)
        for keyword, value in settings.items()
        # Unlike an empty string, an empty list is no accident.
        if not (_name_of(keyword) in NEVER_EMPTY and value in ([], ()))
    }


def make_config(texts: Mapping[str, str]) -> Config:
    """Returns the configuration for the result of `format_settings`. Raises ConfigError."""
    flags = [f"--{_name_of(keyword)}={text}" for keyword, text in texts.items()]
    config = load(flags, environ={})
    if config.proxy != "off":
        raise ConfigError("an embedded server cannot be a proxy")
    return config


def annotation_of(setting: Setting) -> str:
    """Returns the type of a setting's keyword argument, as it appears in settings.py."""
    accepted = setting.kind.yaml_types
    if setting.kind is DURATION:
        return "str | timedelta"
    if setting.kind in _TIME_KINDS:
        return "str | int | timedelta"
    if setting.name.endswith(("-file", "-dir")):
        return "str | PathLike[str]"
    return " | ".join("Sequence[str]" if each is list else each.__name__ for each in accepted)


def _format(keyword: str, value: object) -> str:
    setting = FILE_SETTINGS.get(_name_of(keyword))
    if setting is None:
        similar = hint(_name_of(keyword), FILE_SETTINGS, lambda name: name.replace("-", "_"))
        raise TypeError(f"unknown setting {keyword!r}{similar}")
    accepted = setting.kind.yaml_types
    match value:
        case str():
            return value
        case bool():
            if bool in accepted:
                return str(value).lower()
        case int() if int in accepted:
            return str(value)
        case os.PathLike() if str in accepted:
            return os.fsdecode(value)
        case timedelta() if setting.kind in _TIME_KINDS:
            return f"{value // timedelta(microseconds=1)}us"
        case [*items] if list in accepted and all(isinstance(item, str) for item in items):
            return ",".join(map(str, items))
    raise TypeError(f"{keyword} must be {annotation_of(setting)}, not {value!r}")


def _name_of(keyword: str) -> str:
    return keyword.replace("_", "-")
