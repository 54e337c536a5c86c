"""Earlier releases: the source of each, and a data directory that it wrote.

Both are checked in under tests/data/releases/, because a shallow clone or an sdist has no history.
"""

import tarfile
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path

ARCHIVES = Path(__file__).parents[1] / "data" / "releases"
_UNPACKED = Path(__file__).parents[2] / "build" / "releases"


def version_key(version):
    return tuple(map(int, version.split(".")))


VERSIONS = sorted((path.parent.name for path in ARCHIVES.glob("*/source.tar.xz")), key=version_key)


def has_v3(version):
    return version != "0.1.0"


def unpack(version, directory, part="source"):
    """Extracts `vard_http/`, or `data/` for the part "data", into `directory`, and returns that."""
    with tarfile.open(ARCHIVES / version / f"{part}.tar.xz") as archive:
        # Python 3.11.2 has no filters, and later versions warn without one.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(directory)
    return directory


def source_of(version):
    """Returns a directory with that release's `vard_http/`, which the caller must not change.

    All tests share it, because compiling a new copy takes seconds of processor time.
    """
    checksum = zlib.crc32((ARCHIVES / version / "source.tar.xz").read_bytes())
    directory = _UNPACKED / f"{version}-{checksum:08x}"
    if not directory.exists():
        _UNPACKED.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=_UNPACKED) as scratch:
            draft = unpack(version, Path(scratch) / "source")
            with suppress(OSError):  # Another process has been faster.
                draft.rename(directory)
    return directory
