"""Every setting by name: those that act, those that cannot, and vard's own."""

import platform
import sys
import tomllib
from collections.abc import Callable, Iterable, Iterator
from difflib import get_close_matches
from pathlib import Path

from vard_http import ETCD_VERSION, __version__
from vard_http.config.setting import KINDS, TEXT, Kind, Setting, choice

_VALUE = Kind(str, "anything, and ignores it", (str, int, list))
_SWITCH = Kind(str, "anything, and ignores it", (bool,))

_LATE = {"initial-cluster": 1, "cipher-suites": 1, "logger": 1, "log-level": 2}
"""Settings whose wrong values are found once the command line was parsed, and the status then."""


def _read(text: str) -> Iterator[Setting]:
    """The settings of settings.toml; one without an effect takes any value."""
    for group, rows in tomllib.loads(text).items():
        for name, (word, default, help, *more) in rows.items():
            if word == "none":
                kind = _SWITCH if default == "false" else _VALUE
                yield Setting(name, kind, default, f"No effect: {help}.", group, no_effect=help)
                continue
            kind = KINDS.get(word) or choice(*word.split("|"))
            allowed = "".join(more)
            if allowed.startswith(";"):
                allowed = kind.allowed + allowed
            default = default.replace("{ETCD_VERSION}", ETCD_VERSION)
            yield Setting(name, kind, default, help, group, allowed, late_status=_LATE.get(name, 0))


ETCD_SETTINGS = {
    one.name: one for one in _read(Path(__file__).with_name("settings.toml").read_text("utf-8"))
}
"""What a configuration file may hold, by name."""

VARD_SETTINGS = {name: ETCD_SETTINGS.pop(name) for name in ("me", "node", "port", "dbpath")}
"""Those of vard's own form, which are flags only."""

_NO_LONGER_SUPPORTED = (
    "cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer"
    " max-retry-attempts peer-election-timeout peer-heartbeat-interval retry-interval snapshot"
    " test.coverprofile test.outputdir v vv"
)
"""Flags that etcd 3.4 itself only warns about (contract 16.1)."""

IGNORED_SETTINGS = {name: Setting(name, _SWITCH, "", "") for name in _NO_LONGER_SUPPORTED.split()}

VARIABLE_SETTINGS = {
    **ETCD_SETTINGS,
    **IGNORED_SETTINGS,
    "config-file": Setting("config-file", TEXT, "", "Path to the configuration file."),
    "version": Setting("version", KINDS["bool"], "false", "Print the version and exit."),
}
"""What a variable may hold, by name."""

FLAG_SETTINGS = {**VARIABLE_SETTINGS, **VARD_SETTINGS}
"""What a flag may hold, by name."""


def hint(name: str, settings: Iterable[str], spell: Callable[[str], str] = str) -> str:
    """A question that names the one of `settings` most like `name`; empty if none is near."""
    near = get_close_matches(name, [one for one in settings if one not in IGNORED_SETTINGS], n=1)
    return f" (did you mean {spell(near[0])}?)" if near else ""


_TEXT = Path(__file__).with_name("usage.txt").read_text("utf-8")
"""What `--help` prints, with `{settings}` where they are listed."""

USAGE_LINE = _TEXT.partition("\n{settings}")[0]
"""The beginning of it, which is told with an error of the command line."""

_WITHOUT_EFFECT = (
    "Flags of etcd without an effect here (checked as etcd does; each gives a warning)"
)


def usage() -> str:
    """The whole help text: every setting with its default, by group, those with an effect first."""
    settings = (*ETCD_SETTINGS.values(), *VARD_SETTINGS.values())
    groups = dict.fromkeys([*(one.group for one in settings), _WITHOUT_EFFECT], "")
    for one in settings:
        title = _WITHOUT_EFFECT if one.no_effect else one.group
        groups[title] += f"  --{one.name} '{one.default}'\n    {one.help}\n"
    titled = (f"{title}:\n{entries}" for title, entries in groups.items() if entries)
    return _TEXT.replace("{settings}", "\n".join(titled))


def version_text() -> str:
    """Four lines, as `etcd --version` prints them (contract 16.1)."""
    return (
        f"vard-http Version: {__version__}\n"
        f"etcd API Version: {ETCD_VERSION}\n"
        f"Python Version: {platform.python_version()}\n"
        f"OS/Arch: {sys.platform}/{platform.machine()}\n"
    )
