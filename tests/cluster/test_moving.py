"""The commands of docs/moving.md, typed as they stand there, with other names and folders."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster.client import value_of, write
from tests.cluster.transfers import run
from tests.harness.cluster import running_cluster
from tests.harness.processes import Endpoint, Server, start_server
from tests.harness.v3 import add_users, ask, encoded, get, put

pytestmark = pytest.mark.etcd

PAGE = Path(__file__).parents[2] / "docs" / "moving.md"


def commands(heading: str) -> list[str]:
    """Those of a section, each on one line."""
    text = PAGE.read_text(encoding="utf-8")
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    typed = re.sub(r"\\\n", "", "".join(re.findall(r"^    +(.*\n)", section, re.MULTILINE)))
    return typed.splitlines()


def type_in(command: str, places: dict[str, str]) -> None:
    """Run a command to its end, which must be good."""
    for name, place in places.items():
        command = command.replace(name, place)
    variables, program, arguments = re.fullmatch(r"(\S+=\S+ )?(\S+) (.*)", command).groups()  # type: ignore[union-attr]
    if program == "vard-http":
        run(*shlex.split(arguments))
    elif program == "vardctl":
        vardctl = [sys.executable, "-m", "vard_http.ctl", *shlex.split(arguments)]
        subprocess.run(vardctl, check=True)
    else:
        environment = {**os.environ, **dict([variables.strip().split("=")])}
        subprocess.run([program, *shlex.split(arguments)], env=environment, check=True)


class Typed(Server):
    """A member of three that is started by a command of the page."""

    line = ""

    def command(self) -> list[str]:
        return [*super().command()[:3], *shlex.split(self.line)[1:]]


def of_member(number: int, command: str, members: list[Endpoint], folder: Path) -> str:
    """A command for the first of three, as another one needs it."""
    command = re.sub(r"(--(?:name|into|data-dir) )n1\b", rf"\1n{number}", command)
    command = re.sub(r"(urls http://10\.0\.0\.)1", rf"\g<1>{number}", command)
    for place, member in enumerate(members, 1):
        command = command.replace(f"http://10.0.0.{place}:2380", member.peer_url)
        command = command.replace(f"http://10.0.0.{place}:2379", member.client_url)
    return command.replace(f"n{number}.vard", f"{folder}/n{number}.vard")


def fill(server: Server) -> None:
    """Something of everything in both APIs."""
    write(server, "app/port", "1", ttl=6000)
    write(server, "_myapp/lock", "2")
    ask(server, "lease/grant", ID="7", TTL="6000")
    put(server, "port", "3", lease="7")
    add_users(server)


def check(server: Server) -> None:
    assert value_of(server, "app/port") == "1"
    assert value_of(server, "_myapp/lock") == "2"
    assert get(server, "port") == "3"
    assert ask(server, "kv/lease/timetolive", ID="7", keys=True)["keys"] == [encoded("port")]


def test_a_stopped_etcd_with_both_apis_in_use_moves_here_and_back(tmp_path: Path) -> None:
    convert, start, *_ = commands("With etcd stopped")
    save, restore, copy, *_ = commands("Back to etcd")
    with ExitStack() as stack:
        old = stack.enter_context(running_cluster("etcd", 3))
        fill(old.servers[0])
        longest = old.leader()
        for server in old.servers:
            server.terminate()

        members = [Endpoint(f"n{number}") for number in (1, 2, 3)]
        new = [Typed("vard", member, members=3) for member in members]
        for server in new:
            stack.enter_context(server)
        etcds = {"/var/lib/etcd/default": str(longest.directory / "data")}
        for number, server in enumerate(new, 1):
            type_in(of_member(number, convert, members, tmp_path), etcds)
            server.line = of_member(number, start, members, tmp_path)
            server.spawn()
        for server in new:
            server.wait_ready()
            check(server)
        assert ask(new[0], "auth/user/get", name="u")["roles"] == ["r"]

        back = stack.enter_context(Server("etcd"))
        places = {
            "vard.db": str(tmp_path / "vard.db"),
            "/var/lib/etcd/back": str(back.directory / "data"),
            "http://vard:2379": new[0].endpoint.client_url,
            "http://etcd:2379": back.endpoint.client_url,
        }
        type_in(save, places)
        type_in(restore, places)
        back.start()
        type_in(copy, places)
        check(back)
        assert ask(back, "auth/user/get", name="u")["roles"] == ["r"]


def test_a_running_etcd_with_both_apis_in_use_moves_here_and_back() -> None:
    here, back = (
        next(line for line in commands(heading) if line.startswith("vard-http import --from"))
        for heading in ("With etcd running", "Back to etcd")
    )
    with start_server("etcd") as old, start_server("vard") as vard, start_server("etcd") as fresh:
        fill(old)
        for command, etcd in ((here, old), (back, fresh)):
            urls = {"http://etcd:2379": etcd, "http://vard:2379": vard}
            type_in(command, {name: server.endpoint.client_url for name, server in urls.items()})
        check(vard)
        check(fresh)


def test_a_dump_takes_hidden_keys_back_that_nobody_names(tmp_path: Path) -> None:
    lines = [line for line in commands("Back to etcd") if line.startswith("vardctl ")]
    with start_server("vard") as vard, start_server("etcd") as etcd:
        write(vard, "app/port", "1", ttl=6000)
        write(vard, "_myapp/lock", "%ff")
        places = {"all.json": str(tmp_path / "all.json")}
        for name, server in (("http://vard:2379", vard), ("http://etcd:2379", etcd)):
            places[name] = server.endpoint.client_url
        for line in lines:
            type_in(line, places)
        assert value_of(etcd, "app/port") == "1"
        assert value_of(etcd, "_myapp/lock") == "%ff"


def test_a_snapshot_of_a_running_etcd_begins_a_cluster(tmp_path: Path) -> None:
    _, _, save, restore = commands("With etcd stopped")
    with start_server("etcd") as etcd:
        fill(etcd)
        url = etcd.endpoint.client_url
        type_in(save, {"http://etcd:2379": url, "etcd.db": str(tmp_path / "etcd.db")})
    with ExitStack() as stack:
        members = [Endpoint(f"n{number}") for number in (1, 2, 3)]
        new = [Typed("vard", member, members=3) for member in members]
        for server in new:
            stack.enter_context(server)
        start = commands("With etcd stopped")[1]
        for number, server in enumerate(new, 1):
            command = of_member(number, restore, members, tmp_path)
            type_in(command, {"etcd.db": str(tmp_path / "etcd.db")})
            server.line = of_member(number, start, members, tmp_path)
            server.spawn()
        for server in new:
            server.wait_ready()
            assert get(server, "port") == "3"
