"""Implements etcdctl's commands for directories, which only the v2 API has."""

from typing import NoReturn

import click

from vard_http._vardctl.api import needs_api, pass_backend
from vard_http._vardctl.apis.events import print_event
from vard_http._vardctl.apis.v2.keyspace import V2Keyspace
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.options import first_key, positional, ttl_option
from vard_http._vardctl.session import V2, Session, pass_session
from vard_http.client import keys


def _reject_v3(_session: Session) -> NoReturn:
    raise needs_api(V2, "a command for directories")


_pass_v2_keyspace = pass_backend(V2Keyspace, _reject_v3)
_key_argument = positional("KEY", first_key, "key")


@click.command(cls=GoCommand)
@ttl_option
@_key_argument
@_pass_v2_keyspace
@pass_session
def mkdir(session: Session, keyspace: V2Keyspace, ttl: int | None, key: str) -> None:
    """Create a directory that does not exist yet."""
    call = keys.make_directory(keyspace.path_for(key), ttl=ttl, prev_exist=False)
    print_event(session, keyspace.send(key, call))


@click.command(cls=GoCommand)
@ttl_option
@_key_argument
@_pass_v2_keyspace
@pass_session
def setdir(session: Session, keyspace: V2Keyspace, ttl: int | None, key: str) -> None:
    """Create a directory, replacing a key of the same name."""
    call = keys.make_directory(keyspace.path_for(key), ttl=ttl, prev_exist=None)
    print_event(session, keyspace.send(key, call))


@click.command(cls=GoCommand)
@ttl_option
@_key_argument
@_pass_v2_keyspace
@pass_session
def updatedir(session: Session, keyspace: V2Keyspace, ttl: int | None, key: str) -> None:
    """Change or remove the TTL of a directory."""
    call = keys.make_directory(keyspace.path_for(key), ttl=ttl, prev_exist=True)
    print_event(session, keyspace.send(key, call))


@click.command(cls=GoCommand)
@_key_argument
@_pass_v2_keyspace
@pass_session
def rmdir(session: Session, keyspace: V2Keyspace, key: str) -> None:
    """Remove a key or an empty directory."""
    print_event(session, keyspace.send(key, keys.delete(keyspace.path_for(key), dir=True)))
