"""Earlier releases: the source of each, and a data directory that it wrote.

Both are checked in under tests/data/releases/, because a shallow clone or an sdist has no history.
"""

import tarfile
from pathlib import Path

ARCHIVES = Path(__file__).parents[1] / "data" / "releases"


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
