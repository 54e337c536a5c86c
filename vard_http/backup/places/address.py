"""Turns what a user has typed into a place."""

import importlib.util
import re
from pathlib import Path
from typing import Final

from vard_http.backup.errors import TransferError
from vard_http.backup.places.local import LocalDirectory, SpaceCheck
from vard_http.backup.places.place import Place, StoredFile

_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+]*://")
_S3_URL: Final = re.compile(r"s3://(?P<bucket>[\w.-]+)(/(?P<key>[^?]*))?", re.ASCII)


def is_url(address: str) -> bool:
    return bool(_URL.match(address))


def open_place(address: str, require_space: SpaceCheck | None = None) -> Place:
    """Returns a directory or bucket without accessing it. Raises TransferError."""
    if not is_url(address):
        return LocalDirectory(Path(address), require_space)
    return _open_bucket(*_parse_url(address))


def split_address(address: str) -> tuple[Place, str]:
    """Returns the place and the name of a file. Raises TransferError."""
    if not is_url(address):
        return LocalDirectory(Path(address).parent), Path(address).name
    bucket, key = _parse_url(address)
    prefix, _, name = key.rpartition("/")
    return _open_bucket(bucket, prefix), name


def locate(address: str) -> tuple[Place, StoredFile | None]:
    """Returns the file at `address` with its place, or else the place at `address` and None."""
    if not is_url(address):
        Path(address).stat()  # A mistyped path is not an empty place.
    place, name = split_address(address)
    file = place.stat(name) if name else None
    return (place, file) if file else (open_place(address), None)


def _parse_url(address: str) -> tuple[str, str]:
    match = _S3_URL.fullmatch(address)
    if match is None:
        # The address may hold a password, so it is not repeated.
        raise TransferError(
            "a URL must have the form s3://BUCKET/PREFIX; the endpoint and the credentials come"
            " from AWS_ENDPOINT_URL and the other AWS_* variables"
        )
    return match["bucket"], match["key"] or ""


def _open_bucket(bucket: str, prefix: str) -> Place:
    if importlib.util.find_spec("botocore") is None:
        raise TransferError("s3:// needs the extra s3: pip install 'vard-http[s3]'")
    from vard_http.backup.places.s3 import Bucket

    return Bucket(bucket, prefix)
