"""Looks in --backup-dir for a state that a new cluster would silently leave behind.

A restored or resized cluster has other IDs than its flags give, so backups count as its own if they
list one of its peer URLs. Those that cannot be read, such as encrypted ones, may be its own too.
"""

import contextlib
import re
import shlex
from collections.abc import Iterable
from itertools import dropwhile, takewhile
from os.path import normpath
from typing import NamedTuple

import click

from vard_http._backup import TransferError
from vard_http._backup.archive import SUFFIX, ArchiveReader
from vard_http._backup.archive_content import decoding
from vard_http._backup.continuous.pieces import FULL, parse_piece
from vard_http._backup.locations import encryption
from vard_http._backup.locations.address import locate, open_location
from vard_http._backup.locations.location import StoredFile
from vard_http._backup.locations.times import STAMP_PATTERN, format_time
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.catalog import Timeline, file_time, read_single
from vard_http._backup.restore_options import parse_restore_arguments
from vard_http._config import Config
from vard_http._config.identity import format_id
from vard_http._rejoin.start.facts import (
    Backups,
    BackupsUnknown,
    NewerBackup,
    NoNewerBackup,
)
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.appliers import chunk_kind


class _Series(NamedTuple):
    """Describes the end of a timeline, or of one member's scheduled backups."""

    time_ns: int
    full_backup: str
    timeline: Timeline | None


def find_newer_backup(config: Config, cluster_id: str) -> Backups:
    """Looks for the cluster's newest backup, and returns it if the start would leave it behind.

    Blocks. `cluster_id` is that of the flags.
    """
    source = Source(open_location(config.backup_dir), encryption.Identities())
    try:
        candidates = _newest_first(source.location.files())
        own = (series for series in candidates if _may_be_own(source, series, config, cluster_id))
        newest = next(own, None)
    except NotADirectoryError:
        return NoNewerBackup()
    except Exception as error:  # Whatever the cause, the member says why it waits.
        return BackupsUnknown(f"it cannot be read ({error})")
    if newest is None:
        return NoNewerBackup()
    path = source.location.path(newest.full_backup)
    if config.initial_restore and _restore_reaches(config, newest, path):
        return NoNewerBackup()
    arguments = (
        [config.backup_dir, "--cluster", newest.timeline.label] if newest.timeline else [path]
    )
    if path.endswith(encryption.SUFFIX):
        arguments += ["--identity", "KEY_FILE"]
    return NewerBackup(format_time(newest.time_ns), tuple(arguments))


def _newest_first(files: Iterable[StoredFile]) -> list[_Series]:
    """Returns the end of each series of backups, newest first.

    The names of a series sort by time, with a timeline's full backups before its segments.
    """
    found: dict[str, _Series] = {}
    for file in files:
        if piece := parse_piece(file):
            timeline = Timeline(piece.cluster_id, piece.timeline, piece.parent, ())
            if piece.kind == FULL:
                found[timeline.label] = _Series(piece.time_ns, file.name, timeline)
            elif (known := found.get(timeline.label)) and piece.time_ns > known.time_ns:
                found[timeline.label] = known._replace(time_ns=piece.time_ns)
        elif file.name.removesuffix(encryption.SUFFIX).endswith(SUFFIX):
            found[re.sub(STAMP_PATTERN, "", file.name)] = _Series(file_time(file), file.name, None)
    return sorted(found.values(), key=lambda series: series.time_ns, reverse=True)


def _may_be_own(source: Source, series: _Series, config: Config, cluster_id: str) -> bool:
    """Returns whether a series has this cluster's ID or one of its peer URLs, or is unreadable.

    Raises OSError.
    """
    machine = ServerMachine()
    try:
        with source.open(series.full_backup) as file:
            reader = ArchiveReader(file, series.full_backup)
            if format_id(reader.header.cluster_id) == cluster_id:
                return True
            with decoding(reader):  # The members are in the v2 store, whose chunks have no kind.
                chunks = dropwhile(chunk_kind, reader.chunks())
                machine.restore(takewhile(lambda chunk: not chunk_kind(chunk), chunks))
    except TransferError:
        return True
    own_urls = {url for urls in config.initial_cluster.values() for url in urls}
    return any(
        own_urls.intersection(member.peer_urls) for member in machine.cluster.members.values()
    )


def _restore_reaches(config: Config, newest: _Series, path: str) -> bool:
    """Returns whether --initial-restore gives that state or a later one, or else fails."""
    try:
        options = parse_restore_arguments(shlex.split(config.initial_restore))
    except click.ClickException, click.exceptions.Exit:
        return True
    address = normpath(options["file"])
    if address == normpath(config.backup_dir):
        # Without --cluster, the command refuses to choose among several.
        labels = (newest.timeline.label, newest.timeline.incarnation) if newest.timeline else ()
        is_latest = options["to_revision"] is None and options["to_time"] is None
        return is_latest and options["cluster"] in ("", *labels)
    if address == normpath(path) and newest.timeline is None:
        return True
    with contextlib.suppress(TransferError, OSError):
        location, file = locate(options["file"])
        if file is not None:
            single = read_single(
                Source(location, encryption.Identities(options["identity_files"])), file
            )
            return single.is_timed and single.time_ns >= newest.time_ns
    return False
