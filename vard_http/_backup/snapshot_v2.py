"""Adds v2's data to the content of a snapshot that `etcdctl snapshot save` took of vard_http."""

from itertools import chain
from pathlib import Path

from msgspec.structs import replace

from vard_http._api.v3.services.snapshot_trailer import read_trailer
from vard_http._backup.archive import Content
from vard_http._backup.errors import DamagedFile
from vard_http._statemachine.v2 import StoreSnapshotError


def with_v2_data(content: Content, snapshot: Path) -> Content:
    """Returns `content` with the v2 store in `snapshot`, if any. Raises DamagedFile and OSError."""
    with snapshot.open("rb") as file:
        chunks = read_trailer(file)
        if chunks is None:
            return content
        if (first := next(chunks, None)) is None:
            return replace(content, lacks_v2=True)
        try:
            content.machine.restore(chain([first], chunks))
        except StoreSnapshotError as error:
            raise DamagedFile(f"{snapshot} is damaged: in v2's data, {error}") from error
    return content
