"""Turns what a user has typed into a location."""

import importlib.util
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from vard_http._backup.errors import TransferError
from vard_http._backup.locations.local import LocalDirectory, SpaceCheck
from vard_http._backup.locations.location import Location, StoredFile
from vard_http._util.mistyped import describe_mistyped_path

if TYPE_CHECKING:
    from vard_http._backup.locations.s3 import Bucket

_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+]*://")
_S3_URL: Final = re.compile(r"s3://(?P<bucket>[\w.-]+)(/(?P<key>[^?]*))?", re.ASCII)
_MISTYPED_URL: Final = re.compile(
    r"""
    [^\w./]*(s3[an]?\s*([:;]|//|\\)|arn:)  # also after quotes or spaces
    | [\w.-]+\.(amazonaws\.com|r2\.cloudflarestorage\.com|googleapis\.com)(/|$)
    """,
    re.VERBOSE | re.IGNORECASE,
)
_FILE_NAME: Final = re.compile(
    r"\.(age|backup|bak|bkp|bin|dat|db|dump|enc|etcd|snap|snapshot|vard)\b", re.IGNORECASE
)
_SEGMENT_NAME: Final = re.compile(r"-log-\d+-.*\.changes$")
"""The suffix alone is not enough: a location may be called `app.changes`."""


def is_url(address: str) -> bool:
    return bool(_URL.match(address))


def looks_like_file(name: str) -> bool:
    """Tells `old.backup` from `prod` or `db.example.com`, where a bucket has nothing to go by.

    The manual ends every location with a slash. This serves the scripts that leave it out.
    """
    return bool(_FILE_NAME.search(name) or _SEGMENT_NAME.search(name))


def open_location(address: str, require_space: SpaceCheck | None = None) -> Location:
    """Returns a directory or bucket without accessing it. Raises TransferError."""
    if not is_url(address):
        return LocalDirectory(_parse_path(address), require_space)
    return _open_bucket(*_parse_url(address))


def split_address(address: str) -> tuple[Location, str]:
    """Returns the location and the name of a file. Raises TransferError."""
    if not is_url(address):
        path = _parse_path(address)
        return LocalDirectory(path.parent), path.name
    bucket, key = _parse_url(address)
    prefix, _, name = key.rpartition("/")
    return _open_bucket(bucket, prefix), name


def locate(address: str) -> tuple[Location, StoredFile | None]:
    """Returns the file at `address` with its location, or else the location at `address` and None.

    A bucket can have both under one name. The location then wins, because it is the one that grows.
    """
    location = open_location(address)
    parent, name = split_address(address)
    if not is_url(address):
        Path(address).stat()  # A mistyped path is not an empty location.
    elif has_files(location):
        return location, None
    # A policy for PREFIX/* does not allow looking for an object PREFIX.
    with suppress(PermissionError):
        if name and (file := parent.stat(name)):
            return parent, file
    return location, None


def require_no_hidden_location(address: str) -> None:
    """Raises TransferError if the file at `address` may keep a location from being listed."""
    if not is_url(address):
        return
    bucket, key = _parse_url(address)
    prefix, _, name = key.rpartition("/")
    if not looks_like_file(name) and _open_bucket(bucket, prefix).may_hide_location(name):
        raise TransferError(
            f"{address} is a single object, which in this store may hide newer backups in"
            f" {address}/; rename it to {name}.backup to see them, or download it to use it"
        )


def has_files(location: Location) -> bool:
    """Returns whether the location lists any file.

    Returns False also if the credentials do not allow a listing. Raises OSError.
    """
    with suppress(PermissionError):
        return any(location.files())
    return False


def _parse_path(address: str) -> Path:
    if _MISTYPED_URL.match(address):
        raise TransferError(
            "a bucket is written s3://BUCKET/PREFIX, without quotes; for a local path of this name,"
            " put ./ before it"
        )
    if problem := describe_mistyped_path(address) if address else "the path is empty":
        raise TransferError(problem)
    return Path(address)


def _parse_url(address: str) -> tuple[str, str]:
    match = _S3_URL.fullmatch(address)
    if match is None or address.endswith((" ", '"', "'", "*")):
        # The address may hold a password, so it is not repeated.
        raise TransferError(
            "a URL must have the form s3://BUCKET/PREFIX; the endpoint and the credentials come"
            " from AWS_ENDPOINT_URL and the other AWS_* variables"
        )
    return match["bucket"], match["key"] or ""


def _open_bucket(bucket: str, prefix: str) -> Bucket:
    if importlib.util.find_spec("botocore") is None:
        raise TransferError("s3:// needs the extra s3: pip install 'vard-http[s3]'")
    from vard_http._backup.locations.s3 import Bucket

    return Bucket(bucket, prefix)
