"""Fixtures that provide an empty Storage and an empty Database."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.samples.storage import IDENTITY
from vard_http._storage import Storage, drafts, open_storage
from vard_http._storage.database import Database
from vard_http._storage.schema import MIGRATIONS


@pytest.fixture
def storage(tmp_path: Path) -> Iterator[Storage]:
    """Yields a new storage in `tmp_path / "data"`."""
    opened = open_storage(tmp_path / "data", IDENTITY)
    yield opened
    opened.close()


@pytest.fixture
def opened(tmp_path: Path) -> Database:
    """Returns an empty database."""
    drafts.create(tmp_path / "vard.db", MIGRATIONS, ())
    return Database(tmp_path / "vard.db", MIGRATIONS)
