"""Writes vard_http/embed/settings.py from the table of settings.

Run `make generate` after adding a setting. A test checks that it was run.
"""

from pathlib import Path

from vard_http._config.table import ETCD_SETTINGS
from vard_http.embed.keywords import annotation_of

PATH = Path(__file__).parents[1] / "vard_http" / "embed" / "settings.py"

_HEAD = '''\
"""The keyword arguments of `Server` and `Cluster` for type checkers.

`make generate` writes it from config/settings.toml.
"""

from collections.abc import Sequence
from datetime import timedelta
from os import PathLike
from typing import TypedDict


class Settings(TypedDict, total=False):
    """Settings has a key for each flag of `vard-http`, with underscores in place of hyphens."""

'''


def generate() -> str:
    """Returns the module. `data_dir` is left out, because it is a parameter of its own."""
    return _HEAD + "".join(
        f"    {name.replace('-', '_')}: {annotation_of(setting)}\n"
        for name, setting in ETCD_SETTINGS.items()
        if name != "data-dir" and not setting.no_effect
    )


if __name__ == "__main__":
    PATH.write_text(generate())
