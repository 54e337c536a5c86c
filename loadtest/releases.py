"""Unpacks the data that each earlier release wrote, and the source of the last one.

Both are checked in under tests/data/releases/, because a shallow clone or an sdist has no history.
"""

import tarfile
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path

_ROOT = Path(__file__).parents[1]
ARCHIVES = _ROOT / "tests" / "data" / "releases"
_UNPACKED = _ROOT / "build" / "releases"


def version_key(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


VERSIONS = sorted((path.parent.name for path in ARCHIVES.glob("*/expected.json")), key=version_key)
LAST_RELEASE = VERSIONS[-1]


def has_v3(version: str) -> bool:
    return version != "0.1.0"


def unpack(version: str, directory: Path, part: str = "source") -> Path:
    """Extracts a part of a release into `directory`, and returns that.

    "killed" and "stopped" have `data/`, the directory of a member that has ended so. "copies" has
    `copies/`, with a backup and dumps of the same content. Only the last release has "source".
    """
    return extract(ARCHIVES / version / f"{part}.tar.xz", directory)


def extract(path: Path, directory: Path) -> Path:
    """Extracts an archive into `directory`, and returns that."""
    with tarfile.open(path) as archive:
        archive.extractall(directory)
    return directory


def last_source() -> Path:
    """Returns a directory with the last release's `vard_http/`, which the caller must not change.

    All callers share it, because compiling a new copy takes seconds of processor time.
    """
    checksum = zlib.crc32((ARCHIVES / LAST_RELEASE / "source.tar.xz").read_bytes())
    directory = _UNPACKED / f"{LAST_RELEASE}-{checksum:08x}"
    if not directory.exists():
        _UNPACKED.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=_UNPACKED) as scratch:
            draft = unpack(LAST_RELEASE, Path(scratch) / "source")
            with suppress(OSError):  # Another process has been faster.
                draft.rename(directory)
    return directory
