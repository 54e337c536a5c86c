"""Checks that the command tables use every subcommand and flag in etcdctl's help.

v3's `--help` is exempt, because this test itself uses it for every subcommand.
"""

import re

import pytest

from tests.e2e.compat import etcdctl_commands as v2
from tests.e2e.compat import etcdctl_v3_commands as v3
from tests.e2e.compat.etcdctl import Command, Etcdctl, Watch, ctl
from tests.e2e.compat.etcdctl_commands import UNREACHABLE
from tests.e2e.compat.etcdctl_v3 import EtcdctlV3

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

Subcommand = tuple[str, ...]
"""An example is ("user", "add"). The empty tuple stands for etcdctl itself."""

Flags = dict[Subcommand, dict[str, bool]]
"""Maps each subcommand to its flags, and each flag to whether it takes a value."""

V2_STEPS = (
    *(*v2.KEYS, *v2.WATCHES, *v2.AUTH, *v2.MEMBER, *v2.THREE_MEMBERS),
    *map(ctl, (v2.BACKUP, v2.BACKUP_WITH_SEPARATE_WAL)),
    *(command for command, _ in v2.DNS),
    *(ctl(line) for line, _ in v2.TLS),
)
V3_STEPS = (
    # EtcdctlV3 adds these flags to every command.
    Command(tuple(EtcdctlV3([], UNREACHABLE).arguments(Command(())))),
    *(*v3.STEPS, *v3.THREE_MEMBERS, *v3.AUTH),
    *(ctl(line) for line, _ in (*v3.TLS, *v3.DNS, *v3.MIRRORS)),
    *map(ctl, (*v3.SNAPSHOTS, *v3.MIGRATIONS, v3.TLS_MIRROR, *v3.CHECKS)),
)


def parse_v2_help(subcommand: Subcommand = ()) -> Flags:
    """Returns the flags in the help of a v2 subcommand and of all subcommands below it."""
    lines = Etcdctl([], UNREACHABLE).run(Command((*subcommand, "--help"))).stdout
    flags: Flags = {subcommand: {}}
    section = ""
    for line in lines:
        if not line.startswith(" "):
            section = line.strip()
        elif "OPTIONS" in section and line.strip():
            for flag, value in re.findall(r"(--?[\w-]+)( \w+)?(?=, |  |$)", _first_column(line)):
                flags[subcommand][flag] = bool(value)
        elif section == "COMMANDS:" and line.strip():
            for name in _first_column(line).split(", "):
                child = (*subcommand, name)
                flags |= {child: {}} if name in ("help", "h") else parse_v2_help(child)
    return flags


def _first_column(line: str) -> str:
    return re.split(r"\s{2,}", line.strip())[0]


def parse_v3_help(subcommand: Subcommand = ()) -> Flags:
    """Does the same for v3, whose top-level help already lists all nested subcommands."""
    text = "".join(EtcdctlV3([], UNREACHABLE).run(Command((*subcommand, "--help"))).stdout)
    flags: Flags = {subcommand: {}}
    options = text.partition("\nOPTIONS:\n")[2].partition("\n\n")[0]
    # A boolean flag is printed as `--flag[=false]`, and any other as `--flag=default`.
    for short, long, bracket in re.findall(r"(?:(-\w), )?(--[\w-]+)(\[?)=", options):
        for flag in {short, long} - {"", "-h", "--help"}:
            flags[subcommand][flag] = not bracket
    commands = text.partition("\nCOMMANDS:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^\t([a-z -]+)\t", commands, re.MULTILINE):
        child = tuple(name.split())
        flags[child[:1]] = {}
        if not subcommand:
            flags |= parse_v3_help(child)
    return flags


def used_by(command: Command, known: Flags) -> set[tuple[Subcommand, str]]:
    """Returns the (subcommand, flag) pairs in a command. The flag "" marks a subcommand itself."""
    subcommand: Subcommand = ()
    used = {(subcommand, "")}
    arguments = iter(command.arguments)
    for argument in arguments:
        flag, equals, _ = argument.partition("=")
        if argument == "--":
            break
        # A global flag may come after the subcommand.
        owner = subcommand if flag in known[subcommand] else ()
        if flag in known[owner]:
            used.add((owner, flag))
            takes_value = known[owner][flag]
            if takes_value and not equals:
                next(arguments, None)
        elif (*subcommand, argument) in known:
            subcommand = (*subcommand, argument)
            used.add((subcommand, ""))
    return used


@pytest.mark.parametrize("api", [2, 3])
def test_every_subcommand_and_flag_is_used(api: int) -> None:
    known = parse_v2_help() if api == 2 else parse_v3_help()
    steps = V2_STEPS if api == 2 else V3_STEPS
    documented = {(name, flag) for name, flags in known.items() for flag in ("", *flags)}
    commands = [step.command if isinstance(step, Watch) else step for step in steps]
    used = {pair for command in commands for pair in used_by(command, known)}
    assert sorted(" ".join((*name, flag)) for name, flag in documented - used) == []
    assert len(documented) > 100
