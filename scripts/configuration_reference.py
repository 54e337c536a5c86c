"""`make generate` writes docs/reference/configuration.md.

The text is in configuration_reference.md, and the tables come from the server's own definitions.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final

from vard_http._config.config_file import SECTIONS, Layout
from vard_http._config.setting import Setting
from vard_http._config.table import (
    ETCD_SETTINGS,
    FEATURE_GATES,
    IGNORED_SETTINGS,
    VARD_SETTINGS,
)

PAGE: Final = Path(__file__).parents[1] / "docs" / "reference/configuration.md"


def render() -> str:
    """Returns the page."""
    parts = {
        "sections": _table(("Section", "Key", "Flag"), _section_rows(SECTIONS, "")),
        "settings": "\n\n".join(_groups()),
        "gates": _table(("Gate", "Default", "Same as", "Meaning"), _gate_rows()),
        "without_effect": _table(("Flags", "Reason"), _rows_without_effect()),
        "obsolete": ", ".join(f"`--{name}`" for name in IGNORED_SETTINGS),
    }
    page = Path(__file__).with_suffix(".md").read_text("utf-8")
    for placeholder, part in parts.items():
        page = page.replace(f"{{{placeholder}}}", part)
    return page


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = (header, ["---"] * len(header), *rows)
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def _code(text: str) -> str:
    return f"`{text}`" if text else ""


def _flags(setting: Setting) -> str:
    return "<br>".join(f"`--{name}`" for name in (setting.name, setting.old_name) if name)


def _section_rows(layout: Layout, section: str) -> Iterator[Sequence[str]]:
    for key, target in layout.items():
        if isinstance(target, str):
            yield _code(section), _code(key), _code(f"--{target}")
        elif target is not None:
            yield from _section_rows(target, f"{section}.{key}".lstrip("."))


def _groups() -> Iterator[str]:
    """Yields a heading and a table for each group of settings that have an effect."""
    settings = (*ETCD_SETTINGS.values(), *VARD_SETTINGS.values())
    active = (setting for setting in settings if not setting.no_effect)
    for group, members in groupby(active, lambda setting: setting.group):
        yield f"### {group}"
        yield _table(("Flag", "Default", "Meaning"), map(_setting_row, members))


def _setting_row(setting: Setting) -> Sequence[str]:
    meaning = setting.help.replace("*", r"\*")
    return _flags(setting), _code(setting.default), meaning


def _rows_without_effect() -> Iterator[Sequence[str]]:
    ignored = (setting for setting in ETCD_SETTINGS.values() if setting.no_effect)
    for reason, settings in groupby(ignored, lambda setting: setting.no_effect):
        yield "<br>".join(map(_flags, settings)), f"{reason[0].upper()}{reason[1:]}."


def _gate_rows() -> Iterator[Sequence[str]]:
    for gate, setting in FEATURE_GATES.items():
        flag = _flags(setting) if setting.name in ETCD_SETTINGS else ""
        yield _code(gate), _code(setting.default), flag, setting.help


if __name__ == "__main__":
    PAGE.write_text(render(), "utf-8")
