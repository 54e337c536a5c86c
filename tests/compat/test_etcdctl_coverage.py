"""Whether every subcommand and flag that etcdctl's help names is in the tables of commands.

Of v3's, `--help` is left out: it is how this test asks.
"""

from __future__ import annotations

import re

import pytest

from tests.compat import (
    test_etcdctl_backup,
    test_etcdctl_dns,
    test_etcdctl_tls,
    test_etcdctl_v3_connections,
    test_etcdctl_v3_files,
    test_etcdctl_v3_users,
)
from tests.compat.etcdctl import Command, Etcdctl, Watching
from tests.compat.etcdctl_commands import (
    AUTH,
    KEYS,
    MEMBER,
    OF_THREE,
    UNREACHABLE,
    WATCHES,
    ctl,
)
from tests.compat.etcdctl_v3 import EtcdctlV3
from tests.compat.etcdctl_v3_commands import OF_THREE as OF_THREE_V3
from tests.compat.etcdctl_v3_commands import STEPS

pytestmark = pytest.mark.etcd

Path = tuple[str, ...]
"""A subcommand, such as ("user", "add"); etcdctl itself is ()."""

Flags = dict[Path, dict[str, bool]]
"""The flags of every subcommand, and whether a value follows them."""

_STEPS = (
    *(*KEYS, *WATCHES, *AUTH, *MEMBER, *OF_THREE),
    *test_etcdctl_backup.COMMANDS,
    *(command for command, _ in test_etcdctl_dns.COMMANDS),
    *(ctl(line) for line, _ in test_etcdctl_tls.COMMANDS),
)
_CONNECTED = (*test_etcdctl_v3_connections.OVER_TLS, *test_etcdctl_v3_connections.BY_DNS)
_STEPS_V3 = (
    Command(tuple(EtcdctlV3([], UNREACHABLE).arguments(Command(())))),  # before each
    *(*STEPS, *OF_THREE_V3, *test_etcdctl_v3_users.COMMANDS),
    *(ctl(line) for line, _ in _CONNECTED),
    *(ctl(line) for line in test_etcdctl_v3_files.COMMANDS),
)


def documented(path: Path = ()) -> Flags:
    """What the help of a subcommand, and of those below it, names."""
    lines = Etcdctl([], UNREACHABLE).run(Command((*path, "--help"))).stdout
    flags: dict[str, bool] = {}
    found: Flags = {path: flags}
    section = ""
    for line in lines:
        if not line.startswith(" "):
            section = line.strip()
        elif "OPTIONS" in section and line.strip():
            for flag, value in re.findall(r"(--?[\w-]+)( \w+)?(?=, |  |$)", _left(line)):
                flags[flag] = bool(value)
        elif section == "COMMANDS:" and line.strip():
            for name in _left(line).split(", "):
                found |= {(*path, name): {}} if name in ("help", "h") else documented((*path, name))
    return found


def _left(line: str) -> str:
    """The column that names things."""
    return re.split(r"\s{2,}", line.strip())[0]


def documented_v3(path: Path = ()) -> Flags:
    """The same of etcdctl with the v3 API, whose help names all subcommands at once."""
    text = "".join(EtcdctlV3([], UNREACHABLE).run(Command((*path, "--help"))).stdout)
    options = text.partition("\nOPTIONS:\n")[2].partition("\n\n")[0]
    named = re.findall(r"(?:(-\w), )?(--[\w-]+)(\[?)=", options)
    flags = {flag: not choice for *names, choice in named for flag in names if flag}
    found = {path: {flag: value for flag, value in flags.items() if flag not in ("-h", "--help")}}
    commands = text.partition("\nCOMMANDS:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^\t([a-z -]+)\t", commands, re.MULTILINE):
        group, *_ = below = tuple(name.split())
        found |= {(group,): {}, **(documented_v3(below) if not path else {})}
    return found


def given(command: Command, known: Flags) -> set[tuple[Path, str]]:
    """The subcommands of a command line, each with "", and its flags; etcdctl's own may follow."""
    path: Path = ()
    found = {(path, "")}
    arguments = iter(command.arguments)
    for argument in arguments:
        flag, equals, _ = argument.partition("=")
        if argument == "--":
            break
        owner = path if flag in known[path] else ()
        if flag in known[owner]:
            found.add((owner, flag))
            if known[owner][flag] and not equals:
                next(arguments, None)
        elif (*path, argument) in known:
            path = (*path, argument)
            found.add((path, ""))
    return found


@pytest.mark.parametrize("api", [2, 3])
def test_every_subcommand_and_flag_is_tried(api: int) -> None:
    known, steps = (documented(), _STEPS) if api == 2 else (documented_v3(), _STEPS_V3)
    everything = {(path, flag) for path, flags in known.items() for flag in ("", *flags)}
    commands = [step.watch if isinstance(step, Watching) else step for step in steps]
    tried = {each for command in commands for each in given(command, known)}
    assert sorted(" ".join((*path, flag)) for path, flag in everything - tried) == []
    assert len(everything) > 100
