"""Checks that the `--help` text is complete and in order."""

import re

import pytest

from vard_http._config.table import ETCD_SETTINGS, USAGE_LINE, usage, version_text

ACTIVE = [setting for setting in ETCD_SETTINGS.values() if not setting.no_effect]


@pytest.mark.parametrize("name", [*ETCD_SETTINGS, "me", "node", "port", "dbpath"])
def test_every_setting_is_in_the_help_text(name: str) -> None:
    assert usage().count(f"\n  --{name} '") == 1


def test_groups_are_in_etcds_order() -> None:
    groups = list(dict.fromkeys(setting.group for setting in ACTIVE))
    positions = [usage().index(f"\n{group}:\n") for group in groups]
    assert positions == sorted(positions)


def test_flags_without_an_effect_come_last() -> None:
    text = usage()
    section_start = text.index("\nFlags of etcd without an effect here")
    for setting in ETCD_SETTINGS.values():
        assert (text.index(f"\n  --{setting.name} '") > section_start) == bool(setting.no_effect)


def test_help_text_ends_with_the_manual_page_sections() -> None:
    headings = re.findall(r"^(\w[\w ]+):$", usage(), re.MULTILINE)
    assert headings[-4:] == ["Environment", "Files", "Signals and status", "Examples"]


def test_differences_from_etcd_are_documented() -> None:
    for difference in ("Serve the v2 API (etcd 3.4: false)", "etcd: ${name}.etcd"):
        assert difference in usage()
    assert (
        "--pre-vote 'true'\n    Run an additional Raft election phase (etcd 3.4: false)." in usage()
    )


COMMAND_FORMS = (
    "[flags]",
    "backup | restore | inspect",
    "--version",
    "-h | --help",
    "--config-file",
    "-dbpath DIR",
)


def test_usage_lists_every_form_of_the_command() -> None:
    for form in COMMAND_FORMS:
        assert f"\n  vard-http {form}" in usage()


def test_the_help_opens_with_one_screen_of_real_flags() -> None:
    assert usage().startswith(USAGE_LINE)
    lines = USAGE_LINE.splitlines()
    assert len(lines) < 24
    assert max(map(len, lines)) <= 80
    assert set(re.findall(r"--([\w-]+)", USAGE_LINE)) - ETCD_SETTINGS.keys() == {
        "config-file",
        "help",
    }


def test_version_has_the_line_that_installers_read() -> None:
    keys = [line.partition(": ")[0] for line in version_text().splitlines()]
    assert keys == [
        "vard-http Version",
        "etcd Version",
        "etcd API Version",
        "Python Version",
        "OS/Arch",
    ]
